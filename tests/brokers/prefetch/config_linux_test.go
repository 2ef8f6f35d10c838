//go:build linux && !sharedservers

package prefetch_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestNATSWithTLSAndPermissions(t *testing.T) {
	t.Parallel()

	server := servers.NewNATS(t.TempDir())
	certificate, key, secure := certificateFiles(t)
	server.Config = fmt.Sprintf(securedNATS, certificate, key)
	servers.StartPrivate(t, server)

	host := strings.TrimPrefix(server.Addr(), "nats://")

	_, js := clients.NATS(t, "tls://admin:all@"+host, natsgo.Secure(secure))

	for _, name := range []string{"orders", "secrets"} {
		_, err := js.AddStream(&natsgo.StreamConfig{Name: name, Subjects: []string{name}})
		require.OK(t, err)

		_, err = js.Publish(name, nil)
		require.OK(t, err)
	}

	config := natsConfig("tls://billing:some@" + host)
	config.NatsOptions = append(slices.Clip(config.NatsOptions), natsgo.Secure(secure), natsgo.Timeout(time.Minute))
	config.JetStream.ConnectOptions = []natsgo.JSOpt{natsgo.MaxWait(10 * time.Second)} // how long to wait for an answer that does not come

	sub, err := nats.NewSubscriber(config, nil)
	require.OK(t, err)
	require.Await(t, "a message", messagesOf(t, sub, "orders")).Ack()

	_, err = sub.Subscribe(context.Background(), "secrets")
	require.ErrorNames(t, err, "nats:", "secrets", "Permissions Violation")

	preset, err := nats.NewDurableSubscriber("tls://"+host, "audit", nats.WithClientConfig(func(o *natsgo.Options) {
		o.TLSConfig, o.Timeout = secure, time.Minute
		o.User, o.Password = "admin", "all"
	}))
	require.OK(t, err)
	require.Await(t, "a message of the preset", messagesOf(t, preset, "secrets")).Ack()

	config.URL = "tls://billing:wrong@" + host
	_, err = nats.NewSubscriber(config, nil)
	require.ErrorNames(t, err, "nats:", "Authorization Violation")
}
