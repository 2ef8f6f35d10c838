package remedies_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestHowItWorks(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "avoiding a duplicate key",
		sections: []string{"docs/remote-calls.md#why-a-call-repeats"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      guideCaughtDuplicate,
		problem:  "4 calls, 1 retried, 1 logged",
		want:     "3 calls, 0 retried, 0 logged",
	}, {
		name:     "setting the isolation level",
		sections: []string{"docs/remote-calls.md#why-a-call-repeats"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      guideReadWriteRead,
		problem:  "4 calls, 1 retried, 1 logged",
		want:     "3 calls, 0 retried, 0 logged",
	}, {
		name:     "repeating every message in flight",
		sections: []string{"docs/how-it-works.md#why-a-handler-runs-again"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      guideFirstWave,
		want:     "8 calls for 4 events, then 1 for the next",
	}, {
		name:     "Once in a handler that the inbox repeats",
		sections: []string{"docs/remote-calls.md#why-a-call-repeats", "docs/warnings.md#repeated-handler"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      guideRepeatedText,
		problem:  "2 texts",
		want:     "1 texts",
	}})
}

// guideRepeatedText sends a text in a handler that needs savepoints on PostgreSQL, and another isolation level on MySQL.
func guideRepeatedText(_ *testing.T, s *shop) string {
	var texts atomic.Int64

	send := func(context.Context) ([]byte, error) {
		texts.Add(1)

		return nil, nil
	}

	s.open()
	s.startCalm(func(msg *message.Message) error {
		ctx := msg.Context()

		_, err := s.countEffects(ctx)
		if err == nil && s.follows {
			_, err = inbox.Once(ctx, "text", send)
		} else if err == nil {
			_, err = send(ctx)
		}

		_, _ = s.repo.ExecContext(ctx, "INSERT INTO "+s.db.Table("effects")+" (event) VALUES (NULL)")

		return cmp.Or(err, s.charge(msg), errorOf(s.countEffects(ctx)))
	})
	s.deliver(newOrder(0))
	s.db.RequireOnce(s.t, "0")

	return fmt.Sprint(texts.Load(), " texts")
}

// guideFirstWave lets a wave of handlers ignore a failed statement before any of them has returned.
func guideFirstWave(t *testing.T, s *shop) string {
	var calls atomic.Int64

	allHaveBegun := make(chan struct{})

	s.db.Exec(t, "CREATE TABLE "+s.db.Table("customers")+" (id INT PRIMARY KEY)")
	s.db.Exec(t, "INSERT INTO "+s.db.Table("customers")+" VALUES (1)")
	s.open()
	s.startCalm(func(msg *message.Message) error {
		_, _ = s.repo.ExecContext(msg.Context(), "INSERT INTO "+s.db.Table("customers")+" VALUES (1)")

		if calls.Add(1) == wave {
			close(allHaveBegun)
		}

		<-allHaveBegun

		return s.charge(msg)
	})
	s.deliver(newOrder(0), newOrder(1), newOrder(2), newOrder(3))

	first := calls.Load()

	s.deliver(newOrder(wave))

	return fmt.Sprintf("%d calls for %d events, then %d for the next", first, wave, calls.Load()-first)
}

// guideRepetitions delivers three events one after another, and counts the signs of a repetition.
func guideRepetitions(s *shop, cause string, h message.NoPublishHandlerFunc, opts ...inbox.Option) string {
	var calls, retried atomic.Int64

	hooks := inbox.Hooks{Retried: func(context.Context, inbox.Event, error) { retried.Add(1) }}
	s.open(append(opts, inbox.WithHooks(hooks))...)
	s.startCalm(func(msg *message.Message) error {
		calls.Add(1)

		return h(msg)
	})
	s.deliverInTurn(newOrders(3)...)
	s.db.RequireOnce(s.t, "0", "1", "2")
	logged := s.log.Lines(watermill.InfoLogLevel, cause)

	return fmt.Sprintf("%d calls, %d retried, %d logged", calls.Load(), retried.Load(), len(logged))
}

func guideCaughtDuplicate(t *testing.T, s *shop) string {
	s.db.Exec(t, "CREATE TABLE "+s.db.Table("customers")+" (id INT PRIMARY KEY)")

	insert := "INSERT INTO " + s.db.Table("customers") + " VALUES (1)"
	if s.follows {
		insert += " ON CONFLICT DO NOTHING"
	}

	return guideRepetitions(s, "went on after a failed statement", func(msg *message.Message) error {
		_, _ = s.repo.ExecContext(msg.Context(), insert)

		return s.charge(msg)
	})
}

func guideReadWriteRead(_ *testing.T, s *shop) string {
	opts := s.ifFollowing(inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelSerializable}))

	return guideRepetitions(s, "needs another isolation level", func(msg *message.Message) error {
		return cmp.Or(errorOf(s.countEffects(msg.Context())), s.charge(msg), errorOf(s.countEffects(msg.Context())))
	}, opts...)
}
