// Package handlertests_test tests inboxtest on database servers, with all drivers.
package handlertests_test

import (
	"database/sql"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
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

			r := &recorder{TB: t}
			done := make(chan struct{})

			go func() {
				defer close(done)

				inboxtest.RequireOnce(r, env, charge, order("1"), count(r, charges))
			}()

			<-done

			const says = "the effect is +1 instead of 0: the handler writes outside of the transaction"
			if !strings.Contains(r.failure, says) {
				t.Errorf("failure does not say %q, but: %s", says, r.failure)
			}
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
