package inboxtest_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

func TestHandlersOnTheInboxsDB(t *testing.T) {
	t.Parallel()

	write := func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, insertCharge, "1")

		return err
	}
	twoInTx := func(ctx context.Context, db *sql.DB) error {
		return errors.Join(
			db.QueryRowContext(ctx, `SELECT 1`).Scan(new(int)),
			inbox.InTx(ctx, func(*sql.Tx) error { return nil }),
			inbox.InTx(ctx, func(*sql.Tx) error { return write(ctx, db) }),
		)
	}

	const noContext, refused = "without the message's context", "lacks the handler's context"

	for name, c := range map[string]struct {
		handle func(ctx context.Context, db *sql.DB) error
		says   string // "" if the handler is correct
	}{
		"ExecContext": {write, ""},
		"a read without a context": {func(ctx context.Context, db *sql.DB) error {
			return errors.Join(db.QueryRow(`SELECT 1`).Scan(new(int)), write(ctx, db))
		}, ""},
		"Exec, whose error is ignored": {func(ctx context.Context, db *sql.DB) error {
			_, _ = db.Exec(`DELETE FROM charges`)

			return write(ctx, db)
		}, refused},
		"another goroutine": {func(_ context.Context, db *sql.DB) error {
			done := make(chan error)
			go func() { done <- write(t.Context(), db) }()

			return <-done
		}, noContext},
		"another context": {func(_ context.Context, db *sql.DB) error { return write(t.Context(), db) }, refused},
		"Begin": {func(_ context.Context, db *sql.DB) error {
			tx, err := db.Begin()
			if err != nil {
				return err
			}

			_, err = tx.Exec(insertCharge, "1")

			return errors.Join(err, tx.Commit())
		}, noContext},
		"a second InTx": {twoInTx, "a second InTx is an error"},
		"two InTx inside a third": {func(ctx context.Context, db *sql.DB) error {
			return inbox.InTx(ctx, func(*sql.Tx) error { return twoInTx(ctx, db) })
		}, ""},
		"two InTx in a handler that needs the middleware": {func(ctx context.Context, db *sql.DB) error {
			_, err := db.ExecContext(ctx, `DELETE FROM charges WHERE false`)

			return errors.Join(err, twoInTx(ctx, db))
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			env := newEnv(t)
			handler := func(msg *message.Message) error { return c.handle(msg.Context(), env.Inbox.DB()) }
			failure := failureOf(t, func(t testing.TB) {
				t.Helper()
				inboxtest.RequireOnce(t, env, handler, order("1"), inboxtest.Count(t, `SELECT count(*) FROM charges`))
			})

			if !strings.Contains(failure, c.says) || c.says == "" && failure != "" {
				t.Errorf("the failure is %q, want %q", failure, c.says)
			}
		})
	}
}
