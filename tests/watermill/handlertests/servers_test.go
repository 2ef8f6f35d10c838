// Package handlertests_test tests inboxtest on database servers, with all drivers.
package handlertests_test

import (
	"database/sql"
	"fmt"
	"runtime"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestServers(t *testing.T) {
	t.Parallel()

	for _, engine := range testdb.Included(t, testdb.Servers...) {
		t.Run(engine.Name+": a correct handler passes", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			charge := func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())
				_, err := tx.ExecContext(msg.Context(), insert, string(msg.Payload))

				return []*message.Message{order("receipt")}, err
			}

			inboxtest.RequireOnce(t, env, charge, order("1"), count(t, charges))
		})

		t.Run(engine.Name+": a handler that writes through the pool fails", func(t *testing.T) {
			t.Parallel()

			env, charges, insert := newEnv(t, engine)
			charge := func(msg *message.Message) error {
				_, err := env.DB.ExecContext(msg.Context(), insert, string(msg.Payload))

				return err
			}

			failure := failureOf(t, func(r *recorder) { inboxtest.RequireOnce(r, env, charge, order("1"), count(r, charges)) })
			require.Contains(t, failure, "the effect is +1 instead of 0: the handler writes outside of the transaction")
		})
	}
}

// recorder records a failure instead of failing the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failureOf runs test with a recorder, in a goroutine that a failure may end.
func failureOf(t *testing.T, test func(r *recorder)) string {
	t.Helper()

	var ended sync.WaitGroup

	r := &recorder{TB: t}
	ended.Go(func() { test(r) })
	ended.Wait()

	return r.failure
}

func order(id string) *message.Message {
	return message.NewMessage(watermill.NewUUID(), []byte(id))
}

func count(t testing.TB, charges string) func(*sql.DB) int {
	t.Helper()

	return inboxtest.Count(t, `SELECT count(*) FROM `+charges)
}

// newEnv returns an environment with a table for charges, on a schema that only this test uses.
func newEnv(t *testing.T, engine testdb.Engine) (env *inboxtest.Env, charges, insert string) {
	t.Helper()

	db := testdb.Open(t, engine)
	env = inboxtest.NewWith(t, db.DB, engine.Dialect, inbox.WithTable(db.Inbox()))
	charges = db.Table("charges")
	env.Exec(t, `CREATE TABLE `+charges+` (order_id text)`)

	return env, charges, db.Bind(`INSERT INTO ` + charges + ` (order_id) VALUES ($1)`)
}
