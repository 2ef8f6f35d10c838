//go:build linux && !sharedservers

package managed_test

import (
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// definitions has the permissions that docs/rabbitmq.md lists. RabbitMQ ignores a vhost's default queue type before 3.11.
const definitions = `{
	"vhosts": [{"name": "/"}, {"name": "quorum", "metadata": {"default_queue_type": "quorum"}}],
	"users": [
		{"name": "guest", "password": "guest", "tags": ""},
		{"name": "consumer", "password": "pass,word", "tags": ""},
		{"name": "producer", "password": "pass,word", "tags": ""},
		{"name": "readwrite", "password": "pass,word", "tags": ""},
		{"name": "queueowner", "password": "pass,word", "tags": ""},
		{"name": "creator", "password": "pass,word", "tags": ""}
	],
	"permissions": [
		{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"},
		{"user": "guest", "vhost": "quorum", "configure": ".*", "write": ".*", "read": ".*"},
		{"user": "consumer", "vhost": "/", "configure": "^$", "write": "^$", "read": "_billing$"},
		{"user": "producer", "vhost": "/", "configure": "^$", "write": "^orders_[^_]*$", "read": "^$"},
		{"user": "readwrite", "vhost": "/", "configure": "^$", "write": ".*", "read": ".*"},
		{"user": "queueowner", "vhost": "/", "configure": "_billing$", "write": "^$", "read": "_billing$"},
		{"user": "creator", "vhost": "/", "configure": "^orders", "write": "_billing$", "read": "^orders"}
	]
}`

func (r *rabbit) urlOf(user string) string {
	return r.urlWith(func(u *url.URL) { u.User, u.RawQuery = url.UserPassword(user, "pass,word"), "heartbeat=2" })
}

func TestRabbitMQUsersWithFewPermissions(t *testing.T) {
	t.Parallel()

	file := filepath.Join(t.TempDir(), "definitions.json")
	require.OK(t, os.WriteFile(file, []byte(definitions), 0o600))

	server := servers.NewRabbitMQ(t.TempDir())
	server.Config = "load_definitions = " + file
	servers.StartPrivate(t, server)

	for name, test := range map[string]func(*testing.T, *rabbit){
		"use what exists":              usersUseWhatExists,
		"learn what is missing":        usersLearnWhatIsMissing,
		"create with the listed ones":  usersCreateWithTheListedPermissions,
		"wait for a deleted exchange":  usersWaitForADeletedExchange,
		"default queue type":           theDefaultQueueTypeIsAccepted,
		"outlast the consumer timeout": usersKeepTheOrderBeyondTheConsumerTimeout,
		"order a classic queue":        usersOrderAClassicQueue,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newRabbit(t, server.Addr()))
		})
	}
}

func usersUseWhatExists(t *testing.T, r *rabbit) {
	r.provision(amqp091.Table{"x-queue-type": "quorum"})

	for consumer, producer := range map[string]string{"consumer": "producer", "readwrite": "readwrite"} {
		sub := r.subscriber(r.urlOf(consumer))
		require.OK(t, sub.SubscribeInitialize(r.topic))

		messages := clients.Subscribe(t, sub, r.topic)
		require.OK(t, r.publisher(r.urlOf(producer)).Publish(r.topic, message.NewMessage(producer, nil)))
		clients.RequireNext(t, messages, producer)
		require.OK(t, sub.Ready(t.Context()))
		require.OK(t, sub.Close())
	}

	r.log.requireNoErrors(t)
}

func usersLearnWhatIsMissing(t *testing.T, r *rabbit) {
	_, err := r.subscriber(r.urlOf("readwrite")).Subscribe(t.Context(), r.topic)
	require.ErrorNames(t, err, "exchange", r.topic, "does not exist", "ACCESS_REFUSED")
	require.ErrorNames(t, r.publisher(r.urlOf("producer")).Publish(r.topic, message.NewMessage("m", nil)), "no exchange", r.topic)

	require.OK(t, r.admin.ExchangeDeclare(r.topic, "fanout", true, false, false, false, nil))

	_, err = r.subscriber(r.urlOf("readwrite")).Subscribe(t.Context(), r.topic)
	require.ErrorNames(t, err, r.queue, "is missing", "ACCESS_REFUSED")

	owner := r.subscriber(r.urlOf("queueowner"))
	_, err = owner.Subscribe(t.Context(), r.topic)
	require.ErrorNames(t, err, r.queue, "may not bind")

	clients.Subscribe(t, owner, r.topic) // the queue exists now, and may have been bound
	r.log.await(t, "ERROR", "may not bind")
}

func usersCreateWithTheListedPermissions(t *testing.T, r *rabbit) {
	messages := clients.Subscribe(t, r.subscriber(r.urlOf("creator")), r.topic)
	r.publish("m")
	clients.RequireNext(t, messages, "m")
	r.log.requireNoErrors(t)
}

func usersWaitForADeletedExchange(t *testing.T, r *rabbit) {
	r.provision(nil)

	sub := r.subscriber(r.urlOf("readwrite"))
	messages := clients.Subscribe(t, sub, r.topic)

	require.OK(t, r.admin.ExchangeDelete(r.topic, false, false))
	clients.AwaitUnready(t, sub, "does not exist")
	r.log.await(t, "ERROR", "does not exist")

	require.OK(t, r.admin.ExchangeDeclare(r.topic, "fanout", true, false, false, false, nil))
	clients.AwaitReady(t, sub)
	r.publish("m")
	clients.RequireNext(t, messages, "m")
}

// The user cannot read the queue's type.
func usersKeepTheOrderBeyondTheConsumerTimeout(_ *testing.T, r *rabbit) {
	r.provision(impatientQueue())
	r.requireOrderOutlastsTimeout(r.orderedInstance(r.urlOf("consumer")), r.orderedInstance(r.urlOf("consumer")))
}

// Since RabbitMQ 4.3, a classic queue refuses a consumer with x-consumer-timeout.
func usersOrderAClassicQueue(t *testing.T, r *rabbit) {
	r.provision(amqp091.Table{"x-single-active-consumer": true})

	for _, user := range []string{"consumer", "creator"} { // only the second user can read the queue's type
		sub := r.subscriber(r.urlOf(user), oneKey())
		r.publish(user)
		clients.RequireNext(t, clients.Subscribe(t, sub, r.topic), user)
		require.OK(t, sub.Close())
	}

	r.log.requireNoErrors(t)
}

func theDefaultQueueTypeIsAccepted(t *testing.T, r *rabbit) {
	r = newRabbit(t, r.url+"quorum")
	r.provision(nil) // as Watermill's subscriber does
	r.publish("m")
	clients.RequireNext(t, clients.Subscribe(t, r.subscriber(r.url), r.topic), "m")

	if !r.isVersion3() {
		r.log.await(t, "ERROR", "after 20 redeliveries")
	}
}
