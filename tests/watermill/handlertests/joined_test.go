package handlertests_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// inboxtest opens its own pool, so the wait can only be shortened for all pools.
func init() { timing.Set(nil, func(d *timing.Durations) { d.Settle = 200 * time.Millisecond }) }

func TestInboxsDB(t *testing.T) {
	t.Parallel()

	for _, engine := range testdb.Included(t, testdb.Servers...) {
		t.Run(engine.Name+": a prepared statement, Once and WithoutTx pass", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			prepared, err := env.Inbox.DB().Prepare(insert) //nolint:sqlclosecheck // closed below; the closure hides that
			require.OK(t, err)

			defer prepared.Close()

			inboxtest.RequireOnce(t, env, func(msg *message.Message) error {
				_, onceErr := inbox.Once(msg.Context(), "pay", func(context.Context) ([]byte, error) { return nil, nil })
				_, logErr := prepared.ExecContext(inbox.WithoutTx(msg.Context()), "attempt")
				_, err := prepared.ExecContext(msg.Context(), "1")

				return errors.Join(onceErr, logErr, err)
			}, order("1"), count(t, charges+" WHERE order_id = '1'"))
		})

		t.Run(engine.Name+": the consumer's registration is not taken for the handler's statement", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			registrations := count(t, strings.Replace(charges, "charges", "inbox_upkeep", 1))

			inboxtest.RequireOnce(t, env, func(msg *message.Message) error {
				require.Eventually(t, "the registration", func() bool { return registrations(env.DB) > 0 })

				_, err := env.Inbox.DB().ExecContext(msg.Context(), insert, "1")

				return err
			}, order("1"), count(t, charges))
		})

		t.Run(engine.Name+": Exec without a context is named", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			failure := failureOf(t, func(r *recorder) {
				inboxtest.RequireOnce(r, env, func(*message.Message) error {
					_, err := env.Inbox.DB().Exec(insert, "1")

					return err
				}, order("1"), count(r, charges))
			})
			require.Contains(t, failure, "lacks the handler's context", "joined_test.go:")
		})
	}
}
