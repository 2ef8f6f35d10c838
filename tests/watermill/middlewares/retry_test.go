package middlewares_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func retry(times int) middleware.Retry {
	return middleware.Retry{MaxRetries: times, InitialInterval: time.Millisecond}
}

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}

	return ""
}

func TestRetry(t *testing.T) {
	t.Parallel()

	// MassTransit 4299: no transaction is open during the pause.
	if servers.Included(t, "postgres") {
		t.Run("outside gives each attempt a transaction of its own and holds none between them", func(t *testing.T) {
			t.Parallel()

			var (
				s            = newStation(t)
				l            log
				transactions []string
				openInPauses []int
			)

			w := s.work(func(run int, msg *message.Message) error {
				tx, _ := inbox.TxFromContext(msg.Context())

				var id string
				if err := tx.QueryRowContext(msg.Context(), "SELECT pg_current_xact_id()::text").Scan(&id); err != nil {
					return err
				}

				transactions = append(transactions, id)

				if run < 4 {
					return errBusiness
				}

				return nil
			})

			r := retry(3)
			r.OnRetryHook = func(int, time.Duration) { openInPauses = append(openInPauses, s.openTransactions()) }

			s.start(t, w, l.middleware, r.Middleware, s.ib.Middleware)
			s.publish(t, newOrder("e1"))

			slices.Sort(transactions)
			require.Equal(t, "transactions", len(slices.Compact(transactions)), 4)
			require.Equal(t, "open transactions in pauses", openInPauses, []int{0, 0})
			require.Equal(t, "deliveries", len(l.deliveries()), 1)
			s.db.RequireOnce(t, "e1")
		})
	}

	if servers.Included(t, "postgres") {
		t.Run("inside, on PostgreSQL, the attempt after an SQL error can use the transaction", func(t *testing.T) {
			t.Parallel()

			var (
				s        = newStation(t)
				outer    log
				inner    log
				attempts = 3
			)

			w := s.work(func(run int, msg *message.Message) error {
				if run == 1 {
					return exec(msg, "INSERT INTO "+s.db.Table("missing")+" VALUES (1)")
				}

				return nil
			})

			s.start(t, w, outer.middleware, s.ib.Middleware, retry(attempts-1).Middleware, inner.middleware)
			s.publish(t, newOrder("e1"))

			var states []string
			for _, err := range inner.deliveries() {
				states = append(states, sqlState(err))
			}

			require.Equal(t, "SQL states of the attempts", states, []string{"42P01", ""})
			require.Equal(t, "deliveries", len(outer.deliveries()), 1)
			s.db.RequireOnce(t, "e1")
		})
	}
}

func TestDelayOnError(t *testing.T) {
	t.Parallel()

	t.Run("outside delays what failed, after the roll-back, and nothing else", func(t *testing.T) {
		t.Parallel()

		var (
			s     = newStation(t)
			l     log
			d     = middleware.DelayOnError{InitialInterval: time.Minute, MaxInterval: time.Hour, Multiplier: 2}
			w     = s.failing(1)
			after []int
		)

		watch := func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := h(msg)
				after = append(after, s.openTransactions())

				return outputs, err
			}
		}

		s.start(t, w, l.middleware, d.Middleware, watch, s.ib.Middleware)
		s.publish(t, newOrder("e1"))
		s.publish(t, newOrder("e1")) // a duplicate is not delayed

		var delays []string
		for _, msg := range l.messages.All() {
			delays = append(delays, msg.Metadata.Get(delay.DelayedForKey))
		}

		require.Equal(t, "delays of the failure, the success and the duplicate", delays, []string{"1m0s", "", ""})
		require.Equal(t, "transactions that DelayOnError saw open", after, []int{0, 0, 0})
		s.db.RequireOnce(t, "e1")
	})
}
