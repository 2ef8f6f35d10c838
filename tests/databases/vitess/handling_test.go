//go:build vitess

package vitess_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAllRowsOfAnEventAreOnItsShard(t *testing.T) {
	t.Parallel()

	for keyType, customers := range map[string][]string{
		"integer": {"49", "1", "0", "-7", "9223372036854775807"},
		"text":    {"49", "1", "Zoë", "it's ? \\", "\x00\xff\xfe"},
	} {
		t.Run(keyType, func(t *testing.T) {
			t.Parallel()

			s := newService(t, shop, keyType, inbox.WithBatching(10))
			handler := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				_, stepErr := inbox.Once(msg.Context(), "pay", func(context.Context) ([]byte, error) { return []byte("receipt"), nil })
				_, err := s.charge(msg)

				return []*message.Message{message.NewMessage("paid "+msg.UUID, nil)}, errors.Join(stepErr, err)
			})
			failing := s.consume(t, "failing", func(*message.Message) ([]*message.Message, error) { return nil, errDeclined }, inbox.WithMaxAttempts(2))

			for i, customer := range customers {
				msg := order(fmt.Sprint("e", i), customer)
				require.Equal(t, "failures", deliver(t, handler, msg, msg, msg), 0)

				outputs, err := handler(msg.Copy())
				require.OK(t, err)
				require.Equal(t, "output of a duplicate", outputs[0].UUID, "paid "+msg.UUID)
				failing.Deliver(t, msg)
			}

			s.awaitIdle(t)
			s.requireOnce(t, len(customers))
			require.Equal(t, "dead letters", s.count(t, s.table+"_payloads WHERE attempts = 2 AND last_error = 'card declined'"), len(customers))

			for shard := range shop.shards {
				db := shop.behind(t, shard)

				for suffix, perCharge := range map[string]int{"": 2, "_outputs": 1, "_steps": 1, "_payloads": 1} {
					require.Equal(t, "rows of inbox"+suffix+" beside their charges",
						db.Int(t, "SELECT COUNT(*) FROM "+s.table+suffix+" JOIN "+s.charges+" ON customer = shard_key"),
						perCharge*db.Int(t, "SELECT COUNT(*) FROM "+s.charges))
				}
			}
		})
	}
}

func TestARetryGetsTheResultOfEachStepByItsExactName(t *testing.T) {
	t.Parallel()

	names := []string{"mail", "Mail", "maíl", "mail ", "it's ? \\"}

	for _, keyType := range []string{"integer", "text"} {
		t.Run(keyType, func(t *testing.T) {
			t.Parallel()

			var calls atomic.Int64

			s := newService(t, shop, keyType)
			callAll := func(msg *message.Message) ([]*message.Message, error) {
				for _, name := range names {
					result, err := inbox.Once(msg.Context(), name, func(context.Context) ([]byte, error) {
						calls.Add(1)

						return []byte(name), nil
					})
					if err != nil || string(result) != name {
						t.Errorf("step %q: got %q, %v", name, result, err)
					}
				}

				return nil, errDeclined
			}

			for range 2 {
				_, err := s.ib.Middleware(callAll)(order("direct", lowCustomer))
				require.ErrorIs(t, err, errDeclined)
			}

			s.consume(t, "stored", callAll, inbox.WithMaxAttempts(2)).Deliver(t, order("stored", highCustomer))
			s.awaitIdle(t)
			require.Equal(t, "calls", int(calls.Load()), 2*len(names))
		})
	}
}

func TestStoredMessagesKeepTheirOrderThroughRetries(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	broker := s.consume(t, "billing", func(msg *message.Message) ([]*message.Message, error) {
		_, err := s.charge(msg)
		if attempt, _ := inbox.AttemptFromContext(msg.Context()); attempt.Number == 1 && len(msg.UUID) < 4 {
			err = errDeclined
		}

		return nil, err
	}, inbox.WithOrderingKey(customerOf))

	broker.Deliver(t, append(orders("e", 300), orders("e", 300)...)...)
	s.awaitIdle(t)
	s.requireOnce(t, 300)
	s.requireInOrder(t, "e")
	require.Equal(t, "leftover lock rows", s.count(t, s.table+"_upkeep WHERE duty LIKE 'order%'"), 0)
}

func TestSlowHandlersKeepTheirLeases(t *testing.T) {
	t.Parallel()

	s, broker := newService(t, shop, "integer"), running.NewBroker()
	subscriber, err := s.ib.Subscriber("billing", broker, inbox.WithLease(6*time.Second), inbox.WithConcurrency(2))
	require.OK(t, err)
	messages, err := subscriber.Subscribe(t.Context(), "orders")
	require.OK(t, err)
	broker.Deliver(t, order("low", lowCustomer), order("high", highCustomer))

	held := []*message.Message{require.Await(t, "a message", messages), require.Await(t, "a message", messages)}
	end := s.Int(t, "SELECT MAX(TO_SECONDS(due_at)) FROM "+s.table+"_payloads")
	require.Eventually(t, "both leases are renewed", func() bool {
		return s.count(t, fmt.Sprint(s.table, "_payloads WHERE attempts = 1 AND TO_SECONDS(due_at) > ", end)) == 2
	})

	for _, msg := range held {
		_, err := inbox.Once(msg.Context(), "pay", func(context.Context) ([]byte, error) { return nil, nil })
		require.OK(t, err)
		msg.Ack()
	}

	s.awaitIdle(t)
	require.Equal(t, "steps", s.count(t, s.table+"_steps"), 2)
	require.OK(t, subscriber.Close())
}

func TestMessagesThatTogetherExceedTheLimitOfGRPC(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	require.OK(t, s.ib.Pause(t.Context(), "billing"))
	broker := s.consume(t, "billing", s.charge, inbox.WithConcurrency(16))

	for i := range 3 {
		msg := order(fmt.Sprint("e", i), lowCustomer)
		msg.Payload = make([]byte, 7<<20)
		broker.Deliver(t, msg)
	}

	require.Equal(t, "stored messages", len(testdb.Unfinished(t, s.ib)), 3)
	require.OK(t, s.ib.Resume(t.Context(), "billing"))
	s.awaitIdle(t)
	s.requireOnce(t, 3)
}

func TestFormerIdentityIsOnTheSameShard(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	deliver(t, s.ib.Middleware(s.charge), orders("e", 30)...)

	s.ib = s.newInbox(t, s.DB, byCustomer["integer"], inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Consumer = "billing"

		return ev, true
	}))
	s.consume(t, "direct", s.charge).Deliver(t, orders("e", 45)...)
	s.consume(t, "stored", s.charge, inbox.WithOrderingKey(customerOf)).Deliver(t, append(orders("e", 30), orders("f", 15)...)...)
	s.awaitIdle(t)
	s.requireOnce(t, 60)
}

func TestPoolGetsItsSessionBackUnchanged(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer", inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable}))
	s.SetMaxOpenConns(1)
	s.Exec(t, "SET @mark = 'same session'")

	session := func() (settings string) {
		require.OK(t, s.QueryRowContext(t.Context(),
			"SELECT CONCAT_WS(' ', @mark, DATABASE(), @@autocommit, @@transaction_isolation, @@innodb_lock_wait_timeout, @@workload)").Scan(&settings))

		return settings
	}
	before := session()

	s.consume(t, "billing", s.charge, inbox.WithOrderingKey(customerOf)).Deliver(t, order("low", lowCustomer), order("high", highCustomer))
	s.awaitIdle(t)
	s.requireOnce(t, 2)
	require.Equal(t, "session", session(), before)
}

func TestCodeWrittenForAPoolJoinsTheTransaction(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")

	for _, result := range []error{errDeclined, nil, nil} {
		_, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			tx, err := s.ib.DB().BeginTx(msg.Context(), nil)
			require.OK(t, err)
			require.OK(t, s.insertCharge(msg.Context(), tx, customerOf(msg), msg.UUID))
			require.OK(t, tx.Commit())
			require.OK(t, s.ib.DB().QueryRowContext(msg.Context(), "SELECT COUNT(*) FROM "+s.charges).Scan(new(int))) // reads all shards

			return nil, result
		})(order("e1", highCustomer))
		require.ErrorIs(t, err, result)
	}

	s.requireOnce(t, 1)
}
