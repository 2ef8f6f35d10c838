//go:build linux && !sharedservers

package natspreset_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// ownServer has the users "operator", who may do anything, and "service".
type ownServer struct {
	*servers.NATS
	*scene
	serviceURL string
}

func newOwnServer(t *testing.T) *ownServer {
	t.Helper()

	o := &ownServer{NATS: servers.NewNATS(t.TempDir())}
	o.configure("password: secret")
	servers.StartPrivate(t, o.NATS)

	o.scene = sceneOn(t, strings.Replace(o.Addr(), "//", "//operator:secret@", 1))
	o.serviceURL = strings.Replace(o.Addr(), "//", "//service:secret@", 1)
	o.addStream(natsgo.StreamConfig{})

	return o
}

func (o *ownServer) configure(service string) {
	o.Config = fmt.Sprintf("authorization { users: [{user: operator, password: secret}, {user: service, %s}] }", service)
}

func (o *ownServer) permit(publish, subscribe []string) {
	o.t.Helper()

	list := func(subjects []string) string { return `["` + strings.Join(subjects, `", "`) + `"]` }
	o.restart(fmt.Sprintf("password: secret, permissions: {publish: %s, subscribe: %s}", list(publish), list(subscribe)))
}

func (o *ownServer) restart(service string) {
	o.t.Helper()
	require.OK(o.t, o.Stop(o.t.Context()))
	o.configure(service)
	require.OK(o.t, o.Start(o.t.Context()))
	require.Eventually(o.t, "the operator has reconnected", func() bool { return o.conn.FlushTimeout(time.Second) == nil })
}

// subscriberPermissions are the subjects that docs/nats.md lists for a subscriber that creates nothing.
func (o *ownServer) subscriberPermissions() []string {
	return []string{"$JS.API.STREAM.NAMES", "$JS.API.CONSUMER.INFO." + o.stream + ".*", "$JS.ACK.>", "$JS.API.STREAM.INFO." + o.stream}
}

func TestAPublisherNeedsOnlyItsTopic(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	o.permit([]string{o.topic, "unstored"}, []string{"_INBOX.>"})

	pub := o.publisher(o.serviceURL)
	require.OK(t, pub.Publish(o.topic, message.NewMessage("m", nil)))
	o.start().handle("m")

	require.ErrorNames(t, pub.Publish("unstored", message.NewMessage("m", nil)), "no stream", "Permissions Violation")
	require.ErrorNames(t, pub.Publish("denied", message.NewMessage("m", nil)), `Permissions Violation for Publish to "denied"`)
}

func TestASubscriberNeedsNoPermissionToCreate(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	o.addConsumer(o.presetConsumer(), o.topic)
	o.permit(o.subscriberPermissions(), []string{"_INBOX.>", "deliver." + o.stream})

	v := o.newPresetSubscriber(o.serviceURL)
	require.OK(t, v.SubscribeInitialize(o.topic))
	o.publish("m")
	v.subscribe(o.topic).handle("m")
	o.awaitAcks(o.presetConsumer())
	require.OK(t, v.Ready(t.Context()))
	v.requireNoErrors()

	require.OK(t, o.js.DeleteConsumer(o.stream, o.presetConsumer()))
	clients.AwaitUnready(t, v, "CONSUMER.CREATE")
}

func TestATakeoverNeedsNoOptionalPermission(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	require.OK(t, o.js.DeleteStream(o.stream))
	o.addStream(natsgo.StreamConfig{Retention: natsgo.InterestPolicy})
	o.permit(append(o.subscriberPermissions(), "$JS.API.CONSUMER.CREATE."+o.stream+".>"), []string{"_INBOX.>"})

	old := o.runWatermill(o.topic)
	v := o.newPresetSubscriber(o.serviceURL).subscribe(o.topic)
	o.bookmark() // fails unless the permission to create consumers is enough
	require.OK(t, old.Close())
	v.awaitLog(watermill.InfoLogLevel, "acked position")
	o.publish("m")
	v.handle("m")
	v.requireNoErrors()
}

func TestARefusedBookmarkIsCreatedAfterTheGrant(t *testing.T) {
	t.Parallel()

	for _, retention := range []natsgo.RetentionPolicy{natsgo.LimitsPolicy, natsgo.InterestPolicy} {
		t.Run(retention.String(), func(t *testing.T) {
			t.Parallel()

			o := newOwnServer(t)
			require.OK(t, o.js.DeleteStream(o.stream))
			o.addStream(natsgo.StreamConfig{Retention: retention})
			o.permit(o.subscriberPermissions(), []string{"_INBOX.>"})
			o.runWatermill(o.topic)

			v := o.newPresetSubscriber(o.serviceURL).subscribe(o.topic)
			v.awaitLog(watermill.ErrorLogLevel, "nats-bookmark-failed")

			o.permit(append(o.subscriberPermissions(), "$JS.API.CONSUMER.CREATE."+o.stream+".>"), []string{"_INBOX.>"})
			v.awaitLog(watermill.InfoLogLevel, "The bookmark is now in place")
			require.Equal(t, "the bookmark's subject", o.bookmark().Config.FilterSubject, o.topic)
		})
	}
}

func TestAKeyedSubscriberThatMayNotUpdateItsConsumerWorksAndWarnsOnce(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	require.OK(t, o.newPresetSubscriber(o.url).SubscribeInitialize(o.topic))
	o.permit(o.subscriberPermissions(), []string{"_INBOX.>"})

	ids := running.Numbered("m-%d", 40)
	o.publish(ids[:20]...)

	first := o.newPresetSubscriber(o.serviceURL, oneKey).subscribe(o.topic)
	first.handle(ids[:20]...)
	o.awaitAcks(o.presetConsumer())
	require.OK(t, first.Ready(t.Context()))

	second := o.newPresetSubscriber(o.serviceURL, oneKey).subscribe(o.topic)
	require.OK(t, first.Close())
	o.publish(ids[20:]...)
	second.handle(ids[20:]...)

	for _, v := range []*presetSubscriber{first, second} {
		v.awaitLog(watermill.ErrorLogLevel, "nats-shared-order")
		require.Equal(t, "logged errors", len(v.lines(watermill.ErrorLogLevel)), 1)
	}
}

func TestASubscriberWithTheCreatePermissionsCreatesAndRecreates(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	require.OK(t, o.js.DeleteStream(o.stream))

	o.topic = o.stream
	o.permit(append(o.subscriberPermissions(), "$JS.API.STREAM.CREATE.*", "$JS.API.CONSUMER.CREATE."+o.stream+".>"), []string{"_INBOX.>"})

	v := o.newPresetSubscriber(o.serviceURL).subscribe(o.topic)
	require.OK(t, o.js.DeleteConsumer(o.stream, o.presetConsumer()))
	o.publish("m")
	v.handle("m")
}

func TestASubscriberThatMayNotLookUpItsStreamWorksAndSaysWhatItMisses(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	o.addConsumer(o.presetConsumer(), o.topic)
	o.permit(o.subscriberPermissions()[:3], []string{"_INBOX.>", "deliver." + o.stream})

	v := o.newPresetSubscriber(o.serviceURL).subscribe(o.topic)
	v.awaitLog(watermill.ErrorLogLevel, "nats-stream-unreadable")
	o.publish("m")
	v.handle("m")
	require.OK(t, v.Ready(t.Context()))
	require.Equal(t, "logged errors", len(v.lines(watermill.ErrorLogLevel)), 1)

	o.awaitAcks(o.presetConsumer())
	o.permit(o.subscriberPermissions(), []string{"_INBOX.>", "deliver." + o.stream})
	v.awaitLog(watermill.InfoLogLevel, "can now look up its stream")

	// Only a lookup of the stream reveals this edit.
	_, err := o.js.UpdateStream(&natsgo.StreamConfig{Name: o.stream, Subjects: []string{"other"}})
	require.OK(t, err)
	clients.AwaitUnready(t, v, o.topic)
}

func TestAServerThatCapsMaxAckPendingGetsALowerLimit(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	require.OK(t, o.Stop(t.Context()))
	o.Config += "\njetstream { limits { max_ack_pending: 500 } }"
	require.OK(t, o.Start(t.Context()))
	require.Eventually(t, "the operator has reconnected", func() bool { return o.conn.FlushTimeout(time.Second) == nil })

	for _, step := range []struct{ prefetch, limit int }{{2, 24}, {32, 384}} { // creates the consumer, then raises its limit
		o.start(nats.WithPrefetch(step.prefetch)).requireNoErrors()
		require.Equal(t, "MaxAckPending", o.consumer(o.presetConsumer()).Config.MaxAckPending, step.limit)
	}
}

func TestADeniedDeliverSubjectIsAnError(t *testing.T) {
	t.Parallel()

	o := newOwnServer(t)
	o.addConsumer(o.presetConsumer(), o.topic)

	v := o.newPresetSubscriber(o.serviceURL).subscribe(o.topic)
	o.permit(o.subscriberPermissions(), []string{"_INBOX.>"})
	clients.AwaitUnready(t, v, "deliver."+o.stream)

	_, err := o.newPresetSubscriber(o.serviceURL).Subscribe(t.Context(), o.topic)
	require.ErrorNames(t, err, "Permissions Violation", "deliver."+o.stream)
}

func TestAnOutageIsLoggedAndEndsReadiness(t *testing.T) {
	t.Parallel()

	var disconnects atomic.Int64

	o := newOwnServer(t)
	v := o.start(nats.WithClientConfig(func(c *natsgo.Options) {
		c.DisconnectedErrCB = func(*natsgo.Conn, error) { disconnects.Add(1) }
	}))
	require.OK(t, v.Ready(t.Context()))

	require.OK(t, o.Kill())
	clients.AwaitUnready(t, v, "nats: ")
	v.awaitLog(watermill.ErrorLogLevel, "broker-lost")

	o.restart("password: secret")
	clients.AwaitReady(t, v)
	v.awaitLog(watermill.InfoLogLevel, "regained its broker")
	o.publish("m")
	v.handle("m")

	require.Equal(t, "logged errors", len(v.lines(watermill.ErrorLogLevel)), 1)
	require.Equal(t, "calls of the user's callback", disconnects.Load(), 1)
}

func TestAnOutageWithManyMessagesInFlightLogsAFewLines(t *testing.T) {
	t.Parallel()

	const inFlight = 200

	o := newOwnServer(t)
	v := o.start(nats.WithPrefetch(inFlight), nats.WithClientConfig(func(c *natsgo.Options) { c.ReconnectBufSize = -1 }))
	o.publish(running.Numbered("m-%d", inFlight)...)

	messages := clients.Take(t, v.messages, inFlight)

	require.OK(t, o.Kill())
	v.awaitLog(watermill.ErrorLogLevel, "broker-lost")

	for _, msg := range messages {
		msg.Ack()
	}

	v.awaitLog(watermill.InfoLogLevel, "Cannot ack")
	require.OK(t, v.Close())

	if lines := append(v.lines(watermill.ErrorLogLevel), v.lines(watermill.InfoLogLevel)...); len(lines) > 5 {
		t.Errorf("the outage has logged %d lines", len(lines))
	}
}

func TestThePresetsOutlastRefusedCredentials(t *testing.T) {
	t.Parallel()

	var refusals [2]atomic.Int64

	counting := func(n *atomic.Int64) nats.ClientOption {
		return nats.WithClientConfig(func(c *natsgo.Options) {
			c.ReconnectWait = 50 * time.Millisecond
			c.AsyncErrorCB = func(*natsgo.Conn, *natsgo.Subscription, error) { n.Add(1) }
		})
	}

	o := newOwnServer(t)
	v := o.newPresetSubscriber(o.serviceURL, counting(&refusals[0])).subscribe(o.topic)

	pub, err := nats.NewDurablePublisher(o.serviceURL, counting(&refusals[1]))
	running.CloseLater(t, pub, err)

	o.restart("password: rotated")
	require.Eventually(t, "both clients were refused five times", func() bool { return min(refusals[0].Load(), refusals[1].Load()) >= 5 })
	v.awaitLog(watermill.ErrorLogLevel, "authorization violation")

	o.restart("password: secret")
	require.Eventually(t, "publishing works again", func() bool { return pub.Publish(o.topic, message.NewMessage("m", nil)) == nil })
	v.handle("m")
	clients.AwaitReady(t, v)
}
