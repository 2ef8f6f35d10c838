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
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestNATSWithTLSAndPermissions(t *testing.T) {
	t.Parallel()

	server := servers.NewNATS(t.TempDir())
	certificate, key, secure := certificateFiles(t)
	server.Config = fmt.Sprintf(securedNATS, certificate, key)
	t.Cleanup(func() { require.OK(t, server.Kill()) })
	require.OK(t, server.Start(t.Context()))

	host := strings.TrimPrefix(server.Addr(), "nats://")

	admin, err := natsgo.Connect("tls://admin:all@"+host, natsgo.Secure(secure), natsgo.Timeout(time.Minute))
	require.OK(t, err)
	t.Cleanup(admin.Close)

	js, err := admin.JetStream()
	require.OK(t, err)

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
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.Background(), "orders")
	require.OK(t, err)
	require.Await(t, "a message", messages).Ack()

	_, err = sub.Subscribe(context.Background(), "secrets")
	require.ErrorNames(t, err, "nats:", "secrets", "Permissions Violation")

	preset, err := nats.NewDurableSubscriber("tls://"+host, "audit", nats.WithClientConfig(func(o *natsgo.Options) {
		o.TLSConfig, o.Timeout = secure, time.Minute
		o.User, o.Password = "admin", "all"
	}))
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, preset.Close()) })
	require.Await(t, "a message of the preset", messagesOf(t, preset, "secrets")).Ack()

	config.URL = "tls://billing:wrong@" + host
	_, err = nats.NewSubscriber(config, nil)
	require.ErrorNames(t, err, "nats:", "Authorization Violation")
}
