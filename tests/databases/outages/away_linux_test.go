//go:build linux && !sharedservers

package outages_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// rabbitmq-server 11937, NServiceBus.RabbitMQ 1550
func TestMessagesOutliveAnOutageThatUsesUpNoDeliveries(t *testing.T) {
	t.Parallel()

	const messages = 100

	server := startPostgres(t)
	line := newWire(t, hostOf(t, server.Addr()))

	type consumer struct {
		service

		name string
		pub  message.Publisher
	}

	var consumers []*consumer

	for broker, open := range limited {
		for _, stores := range []bool{false, true} {
			db := testdb.OpenOn(t, testdb.PQ, through(t, server.Addr(), line))
			db.EffectsTable(t)

			c := &consumer{name: fmt.Sprintf("%s, stored: %t", broker, stores)}
			c.Service = fixture.New(t, db)
			c.topic = db.Schema

			pub, sub := open(t, c.topic)
			c.pub = pub

			if stores {
				sub = c.storing(t, sub)
			}

			c.run(t, sub)
			consumers = append(consumers, c)
		}
	}

	killed := time.Now()

	require.OK(t, server.Kill())

	for _, c := range consumers {
		clients.Publish(t, c.pub, c.topic, running.Numbered("e%d", messages)...)
	}

	// Otherwise the fastest inboxes could make all the attempts below before a slow broker has delivered anything.
	for _, c := range consumers {
		require.Eventually(t, c.name+": the outage is noticed", func() bool { return c.Log.Count(away) > 0 })
	}

	before := line.Dialed.Load()

	// One look at a time for each inbox, with growing pauses: this takes some seconds, in which messages that are nacked use
	// up all their deliveries.
	require.Eventually(t, "the inboxes look for the database", func() bool { return line.Dialed.Load()-before > 7*int64(len(consumers)) })
	require.OK(t, server.Start(t.Context()))

	for _, c := range consumers {
		require.Eventually(t, c.name+": everything is handled", func() bool { return c.effects(t) >= messages })
		c.RequireOnce(t, running.Numbered("e%d", messages)...)

		lines, minutes := c.Log.Count(away), int(time.Since(killed)/time.Minute)
		require.Equal(t, c.name+": a log line when it began, and at most one for each minute", lines >= 1 && lines <= 1+minutes, true)
		require.Equal(t, c.name+": log lines when it was over", c.Log.Count(back), 1)
		require.Equal(t, c.name+": errors", c.Log.Count("rror"), 0)
	}
}
