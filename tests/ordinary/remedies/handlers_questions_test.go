package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestHandlersWithTheThreeQuestions(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "wrapping another client", // tests/brokers/foreign runs the recipe with kafka-go
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		run:      announceThroughAnotherClient,
		problem:  "receivers have found [0 0] rows",
		want:     "receivers have found [1] rows",
	}, {
		name:     "leaving a handler out",
		sections: []string{"docs/getting-started.md#choose-the-handlers"},
		run:      streamAnAnswer,
		problem:  "[0 rows and 0 messages], map[0:1 word:1]",
		want:     "[1 rows and 1 messages 2 rows and 2 messages], map[0:1 word:2]",
	}, {
		name:     "using the statement's time",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      func(t *testing.T, s *shop) string { return findNewPosts(t, s, "statement_timestamp()") },
		problem:  "0 new posts",
		want:     "1 new posts",
	}, {
		name:     "using the clock's time",
		sections: []string{"docs/postgresql.md#the-time-of-a-row"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      func(t *testing.T, s *shop) string { return findNewPosts(t, s, "clock_timestamp()") },
		want:     "1 new posts",
	}, {
		name:     "joining a library that drops the context", // tests/stacks runs watermill-sql v3
		sections: []string{"docs/data-layers.md#set-up"},
		run:      writeThroughALibrary,
		want:     "map[message:1]",
	}, {
		name:     "marking work as done after the commit",
		sections: []string{"docs/handlers.md#what-survives-a-rollback"},
		run:      markAsDoneInMemory,
		problem:  "map[]",
		want:     "map[0:1]",
	}, {
		name:     "a new id for each item",
		sections: []string{"docs/handlers.md#what-makes-two-messages-the-same-event"},
		run:      publishItemsInAHandler,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "10 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a derived id for each item",
		sections: []string{"docs/identity.md#copies-of-a-message"},
		run:      publishItemsTwice,
		problem:  "3 effects, 3 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "one consumer for four workers",
		sections: []string{"docs/handlers.md#what-makes-two-messages-the-same-event"},
		run:      shareAQueue,
		problem:  "map[audit:1 work:4]",
		want:     "map[audit:1 work:1]",
	}})

	follow(t, []remedy{{
		name:     "dropping an event that no retry can cure",
		sections: []string{"docs/handlers.md#when-a-handler-fails"},
		run:      meetAnIncurableError,
		problem:  "nacked, nacked, map[]",
		want:     "acked, acked, map[]",
	}})
}

func announceThroughAnotherClient(t *testing.T, s *shop) string {
	var found []int

	var client message.Publisher = &running.Sink{Check: func(string, *message.Message) error {
		found = append(found, s.db.Count(t, "effects"))

		return nil
	}}

	s.open()

	if s.follows {
		client = fixture.NewPublisher(s.t, s.ib, "workflows", client)
	}

	s.start(func(msg *message.Message) error {
		return errors.Join(s.charge(msg), client.Publish("workflows", message.NewMessageWithContext(msg.Context(), watermill.NewULID(), nil)))
	})
	s.deliver(newOrder(0))

	return fmt.Sprint("receivers have found ", found, " rows")
}

// ifFollowing returns the option only to a service that follows the advice.
func (s *shop) ifFollowing(option inbox.Option) []inbox.Option {
	if !s.follows {
		return nil
	}

	return []inbox.Option{option}
}

// streamAnAnswer returns what others see during each call of the streaming handler. Billing must keep its protection.
func streamAnAnswer(t *testing.T, s *shop) string {
	var visible []string

	questions, order := running.NewBroker(), newOrder(0)

	s.open(s.ifFollowing(inbox.WithoutHandlers("import_catalog", "stream_answer"))...)
	s.router.AddConsumerHandler("stream_answer", "questions", questions, func(msg *message.Message) error {
		word := message.NewMessageWithContext(msg.Context(), watermill.NewULID(), nil)
		err := errors.Join(s.write(msg.Context(), "word"), s.events.Publish("words", word))
		visible = append(visible, fmt.Sprint(s.db.Effects(t)["word"], " rows and ", s.broker.Distinct("words"), " messages"))

		return err
	})
	s.start(s.charge)

	for range 2 {
		questions.DeliverIDs(t, "question")
		s.deliver(order)
	}

	return fmt.Sprint(visible, ", ", s.db.Effects(t))
}

func findNewPosts(t *testing.T, s *shop, function string) string {
	found, posts := 0, s.db.Table("posts")
	s.db.Exec(t, "CREATE TABLE "+posts+" (created_at timestamptz DEFAULT current_timestamp)")

	if s.follows {
		s.db.Exec(t, "ALTER TABLE "+posts+" ALTER created_at SET DEFAULT "+function)
	}

	s.open()
	s.start(func(msg *message.Message) error {
		began := time.Now()
		_, err := s.repo.ExecContext(msg.Context(), "INSERT INTO "+posts+" DEFAULT VALUES")

		return errors.Join(err, s.repo.QueryRowContext(msg.Context(), "SELECT count(*) FROM "+posts+" WHERE created_at >= $1", began).Scan(&found))
	})
	s.deliver(newOrder(0))

	return fmt.Sprint(found, " new posts")
}

func writeThroughALibrary(t *testing.T, s *shop) string {
	s.open(s.ifFollowing(inbox.WithAutoJoin())...)
	s.start(func(*message.Message) error { return s.write(context.Background(), "message") })
	s.deliver(newOrder(0))

	return fmt.Sprint(s.db.Effects(t))
}

// markAsDoneInMemory gets two events for one order. The first transaction ends just before its commit.
func markAsDoneInMemory(t *testing.T, s *shop) string {
	var done sync.Map

	s.open()
	s.startCalm(func(msg *message.Message) error {
		order := numberOf(msg)
		if _, isDone := done.Load(order); isDone {
			return nil
		}

		err := s.charge(msg)

		mark := func(context.Context) { done.Store(order, true) }
		if !s.follows || !inbox.AfterCommit(msg.Context(), mark) {
			mark(msg.Context())
		}

		if tx, _ := inbox.TxFromContext(msg.Context()); s.failOnce(msg) != nil {
			return tx.Rollback()
		}

		return err
	})
	s.deliver(newOrder(0))
	s.deliver(newOrder(0))

	return fmt.Sprint(s.db.Effects(t))
}

func publishItemsInAHandler(t *testing.T, s *shop) string {
	items, order := running.NewBroker(), newOrder(0)

	s.open()
	s.router.AddConsumerHandler("picking", "items", items, s.charge)
	s.start(func(msg *message.Message) (err error) {
		id := watermill.NewUUID()

		for item := range 10 {
			if s.follows {
				id = watermill.NewUUID()
			}

			err = errors.Join(err, s.events.Publish("items", message.NewMessageWithContext(msg.Context(), id, []byte(strconv.Itoa(item)))))
		}

		return err
	})

	for range 2 {
		s.deliver(order)

		for _, item := range s.broker.On("items") {
			items.Deliver(t, item.Copy())
		}
	}

	return s.summary()
}

func publishItemsTwice(_ *testing.T, s *shop) string {
	shared := watermill.NewUUID()

	s.open()
	s.start(s.charge)

	for _, item := range []int{0, 1, 2, 0, 1, 2} {
		msg := newOrder(item)
		if s.follows {
			msg.UUID = fmt.Sprint(shared, "/", item)
		}

		s.deliver(msg)
	}

	return s.summary()
}

// shareAQueue delivers one event to each worker, and to another handler of the topic.
func shareAQueue(t *testing.T, s *shop) string {
	var sources []running.Broker

	s.open(s.ifFollowing(inbox.WithConsumer(consumerOf))...)

	for name, effect := range map[string]string{"worker-1": "work", "worker-2": "work", "worker-3": "work", "worker-4": "work", "audit": "audit"} {
		source := running.NewBroker()
		sources = append(sources, source)
		s.router.AddConsumerHandler(name, "orders", source, func(msg *message.Message) error { return s.write(msg.Context(), effect) })
	}

	s.run()

	for _, source := range sources {
		source.DeliverIDs(t, "order")
	}

	return fmt.Sprint(s.db.Effects(t))
}

func meetAnIncurableError(t *testing.T, s *shop) string {
	order := newOrder(0)

	s.openOrdinary()
	s.start(func(msg *message.Message) error {
		if err := s.charge(msg); err != nil {
			return err
		}

		if s.follows {
			return inbox.ErrSkip
		}

		return errors.New("no such product")
	})

	return fmt.Sprint(s.deliverOnce(order), ", ", s.deliverOnce(order), ", ", s.db.Effects(t))
}
