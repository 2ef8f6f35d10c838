package remedies_test

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOperatingAService(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "emptying the tables between tests",
		sections: []string{"docs/testing.md#testing"},
		run:      emptyTheTables,
		want:     "map[0:5]",
	}, {
		name:    "serving stored messages as before", // the doctor's finding unserved-messages
		run:     serveStoredMessagesAgain,
		problem: "map[0:2]",
		want:    "map[0:1]",
	}, {
		name:    "moving two loops to a router", // ErrNoConsumer
		run:     nameTwoLoops,
		problem: "map[billing:1]",
		want:    "map[billing:1 shipping:1]",
	}, {
		name:     "one transaction around a loop",
		sections: []string{"docs/postgresql.md#very-many-transactions-in-one-handler"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      insertInALoop,
		problem:  "100 rows in 100 subtransactions",
		want:     "100 rows in 1 subtransactions",
	}})
}

func emptyTheTables(t *testing.T, s *shop) string {
	order, tables := newOrder(0), []string{"inbox", "inbox_outputs", "inbox_payloads", "inbox_steps", "inbox_upkeep"}
	if s.db.Engine == testdb.SQLite {
		tables = append(tables, "inbox_fingerprints", "inbox_waiting")
	}

	s.open()
	s.start(s.charge)

	for range 5 {
		s.deliver(order, order)

		for _, table := range tables {
			s.db.Exec(t, "DELETE FROM "+s.db.Table(table))
		}
	}

	require.OK(t, s.ib.Ready(t.Context()))

	return fmt.Sprint(s.db.Effects(t))
}

// serveStoredMessagesAgain has a message that a handler of AddHandler has left. On Subscriber, that handler has no transaction.
func serveStoredMessagesAgain(t *testing.T, s *shop) string {
	s.expected = []string{"dead-letter"}
	s.open()
	testdb.Bury(t, s.ib, "billing", "orders", errFirstAttempt, newOrder(0))

	s.requeue(testdb.Dead(t, s.ib)[0].Key)

	s.middlewares = nil

	if s.follows {
		s.addRetried(s.troubled(s.charge), s.retryOptions()...)
	} else {
		s.router.AddConsumerHandler("billing", "orders", s.subscriber("billing", s.source, s.retryOptions()...), s.troubled(s.charge))
	}

	s.run()
	s.db.AwaitEmptyQueue(t)

	return fmt.Sprint(s.db.Effects(t))
}

func nameTwoLoops(t *testing.T, s *shop) string {
	if s.follows {
		s.openOrdinary()

		err := fixture.Handle(s.ib, newOrder(0), nil)
		require.ErrorIs(t, err, inbox.ErrNoConsumer)
		require.ErrorNames(t, err, "run the handler in a router, under a name of its own")
	} else {
		s.openOrdinary(fixture.Consumer("shop"))
	}

	billing, shipping := running.NewBroker(), running.NewBroker()
	for name, source := range map[string]running.Broker{"billing": billing, "shipping": shipping} {
		s.router.AddConsumerHandler(name, "orders", source, func(msg *message.Message) error { return s.write(msg.Context(), name) })
	}

	s.run()
	billing.DeliverIDs(t, "order", "order")
	shipping.DeliverIDs(t, "order", "order")

	return fmt.Sprint(s.db.Effects(t))
}

func insertInALoop(t *testing.T, s *shop) string {
	transactions, rowsInEach := 100, 1
	if s.follows {
		transactions, rowsInEach = 1, 100
	}

	s.open()
	s.start(func(msg *message.Message) (err error) {
		insert := func(tx *sql.Tx) (err error) {
			for range rowsInEach {
				err = errors.Join(err, s.pool.WriteEffect(msg.Context(), tx, "child"))
			}

			return err
		}

		for range transactions {
			err = errors.Join(err, s.inLayersTx(msg.Context(), nil, insert))
		}

		return err
	})
	s.deliver(newOrder(0))

	return s.db.Lines(t, "SELECT count(*), 'rows in', count(DISTINCT xmin::text), 'subtransactions' FROM "+s.db.Table("effects"))[0]
}
