//go:build linux && clusters

package clusters_test

import (
	"context"
	"testing"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// The election lasts as long as the test keeps two of the three nodes down.
//
//nolint:paralleltest // one cluster at a time
func TestNATSClusterElectsALeaderDuringSubscribe(t *testing.T) {
	nodes := servers.NewNATSCluster(t.TempDir(), t.TempDir(), t.TempDir())
	startNodes(t, nodes)

	url := nodes[2].Addr()

	conn, err := natsgo.Connect(url)
	require.OK(t, err)
	t.Cleanup(conn.Close)

	js, err := conn.JetStream(natsgo.MaxWait(2 * time.Second))
	require.OK(t, err)

	closing := func(sub *nats.Subscriber, err error) *nats.Subscriber {
		running.CloseLater(t, sub, err)

		return sub
	}

	subscribers := map[string]*nats.Subscriber{
		"an existing consumer": closing(nats.NewDurableSubscriber(url, "billing")),
		"a new consumer":       closing(nats.NewDurableSubscriber(url, "shipping")),
		"an ordering key":      closing(nats.NewDurableSubscriber(url, "ledger", nats.WithPrefetch(1))),
		"NewSubscriber": closing(nats.NewSubscriber(wmnats.SubscriberConfig{
			URL: url, Unmarshaler: nats.Unmarshaler{}, JetStream: wmnats.JetStreamConfig{DurablePrefix: "audit"},
		}, nil)),
	}

	require.Eventually(t, "the cluster has formed", func() bool { return subscribers["an existing consumer"].SubscribeInitialize("orders") == nil })
	require.Eventually(t, "an event is stored", func() bool {
		_, err := js.Publish("orders", nil, natsgo.MsgId("stored"))

		return err == nil
	})

	for _, n := range nodes[:2] {
		require.OK(t, n.Kill())
	}

	require.Eventually(t, "the last node reports that it has no leader", func() bool {
		_, err := js.AccountInfo()

		return err != nil && err.Error() == "nats: JetStream system temporarily unavailable"
	})

	results := make(map[string]chan error)
	arrivals := make(chan *message.Message, len(subscribers))

	for name, sub := range subscribers {
		result := make(chan error, 1)
		results[name] = result

		go func() {
			messages, err := sub.Subscribe(t.Context(), "orders")
			if result <- err; err == nil {
				arrivals <- <-messages
			}
		}()
	}

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()

	_, err = closing(nats.NewDurableSubscriber(url, "impatient")).Subscribe(ctx, "orders")
	require.ErrorIs(t, err, context.DeadlineExceeded)

	for _, n := range nodes[:2] {
		require.OK(t, n.Start(t.Context()))
	}

	for name, result := range results {
		if err := require.Await(t, "the result of Subscribe", result); err != nil {
			t.Fatalf("with %s: %v", name, err)
		}
	}

	for range subscribers {
		msg := require.Await(t, "the event", arrivals)
		msg.Ack()
		require.Equal(t, "the event", msg.UUID, "stored")
	}
}
