package remedies_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRulesAndLimits(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "passing an idempotency key",
		sections: []string{"README.md#limits"},
		run:      guideIdempotencyKey,
		problem:  "charged once: false",
		want:     "charged once: true",
	}, {
		name:     "reading a producer's id",
		sections: []string{"README.md#limits"},
		run:      guideKnownProducers,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "adding a business key",
		sections: []string{"README.md#limits"},
		run:      guideBusinessKey,
		problem:  "16 charges",
		want:     "8 charges",
	}, {
		name:     "giving each service its own table",
		sections: []string{"docs/rules.md#if-services-share-a-database-or-a-broker"},
		run:      guideOwnTable,
		problem:  "8 effects, 0 repeated, 0 poisoned",
		want:     "16 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "renaming a handler",
		sections: []string{"docs/rules.md#if-you-change-names-queues-or-users"},
		run:      guideRenaming,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}})
}

func guideIdempotencyKey(_ *testing.T, s *shop) string {
	var provider sync.Map

	s.open()
	s.runDay(func(msg *message.Message) error {
		key := watermill.NewUUID()

		if s.follows {
			event, _ := inbox.EventFromContext(msg.Context())
			key = inbox.KeyOf(event).String()
		}

		provider.Store(key, true)

		return s.charge(msg)
	})

	return fmt.Sprint("charged once: ", guideLen(&provider) == orders)
}

// guideKnownProducers gets each MassTransit event under two transport ids.
func guideKnownProducers(_ *testing.T, s *shop) string {
	const envelope = `{"messageId":%q,"messageType":["urn:message:Shop:OrderPlaced"],"message":{}}`

	s.open(s.ifFollowing(inbox.WithKnownProducers())...)
	s.start(func(msg *message.Message) error { return s.write(msg.Context(), msg.Metadata.Get("order")) })
	s.outage.begin()

	for i := range orders {
		first := message.NewMessage(watermill.NewUUID(), fmt.Appendf(nil, envelope, watermill.NewUUID()))
		first.Metadata.Set("order", strconv.Itoa(i))

		second := first.Copy()
		second.UUID = watermill.NewUUID()
		s.deliver(first, second)
	}

	return s.summary()
}

// createCharges returns a function that charges an order. With the advice, the table's unique key skips a second charge.
func (s *shop) createCharges() (charge message.NoPublishHandlerFunc) {
	charges := s.db.Table("charges")

	column := "id INT"
	if s.follows {
		column += " UNIQUE"
	}

	s.db.Exec(s.t, "CREATE TABLE "+charges+" ("+column+")")

	skip := "ON CONFLICT DO NOTHING"
	if s.db.Engine == testdb.MySQL {
		skip = "ON DUPLICATE KEY UPDATE id = id"
	}

	return func(msg *message.Message) error {
		return s.exec(msg.Context(), fmt.Sprintf("INSERT INTO %s VALUES (%s) %s", charges, msg.Payload, skip))
	}
}

func guideBusinessKey(t *testing.T, s *shop) string {
	charge := s.createCharges()

	s.open()
	s.runDay(charge)
	s.day() // the same orders with new ids
	require.Equal(t, "poisoned messages", s.broker.Distinct("poison"), 0)

	return fmt.Sprint(s.db.Count(t, "charges"), " charges")
}

func guideOwnTable(_ *testing.T, s *shop) string {
	s.open()
	s.start(s.charge)

	opts := s.ifFollowing(inbox.WithTable(s.db.Schema + ".other_inbox"))

	other := s.newInstance()
	other.open(opts...)
	other.start(func(msg *message.Message) error { return other.write(msg.Context(), "other "+string(msg.Payload)) })
	other.deliver(s.day()...)

	return s.summary()
}

func guideRenaming(_ *testing.T, s *shop) string {
	s.open()
	s.start(s.charge)

	opts := s.ifFollowing(formerly("billing"))

	next := s.newInstance()
	next.open(opts...)
	next.router.AddConsumerHandler("invoicing", "orders", next.source, next.charge)
	next.run()
	next.deliver(s.day()...)

	return s.summary()
}
