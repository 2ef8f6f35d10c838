package handlertests_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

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

		t.Run(engine.Name+": Exec without a context is named", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			r := &recorder{TB: t}

			var test sync.WaitGroup

			test.Go(func() {
				inboxtest.RequireOnce(r, env, func(*message.Message) error {
					_, err := env.Inbox.DB().Exec(insert, "1")

					return err
				}, order("1"), count(r, charges))
			})
			test.Wait()
			require.ErrorNames(t, errors.New(r.failure), "without the message's context", insert)
		})
	}
}
