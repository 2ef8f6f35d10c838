package joining_test

import (
	"context"
	"database/sql"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type messageKey struct{}

// database/sql does not close a transaction's statements if its connection has broken, as after a timeout on lib/pq.
func TestAStatementThatTimesOutLeaksNothing(t *testing.T) {
	t.Parallel()

	for name, send := range map[string]func(ctx context.Context, db *sql.DB, prepared *sql.Stmt, query string) error{
		"as text": func(ctx context.Context, db *sql.DB, _ *sql.Stmt, query string) error {
			_, err := db.ExecContext(ctx, query)

			return err
		},
		"with rows": func(ctx context.Context, db *sql.DB, _ *sql.Stmt, query string) error {
			return db.QueryRowContext(ctx, query).Scan(new(any))
		},
		"prepared": func(ctx context.Context, _ *sql.DB, prepared *sql.Stmt, _ string) error {
			return prepared.QueryRowContext(ctx).Scan(new(any))
		},
	} {
		testdb.ForEach(t, testdb.All, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"))
			query := db.SlowQuery()

			prepared, err := s.Inbox.DB().PrepareContext(t.Context(), query)
			require.OK(t, err)

			defer prepared.Close()

			var messages []weak.Pointer[message.Message]

			for range 12 {
				// A healthy event lets the inbox prepare its own statements.
				require.OK(t, fixture.Handle(s.Inbox, newMessage(t.Context()), func(context.Context) error { return nil }))

				// The transaction has the message's context, which may lead back to the message.
				msg := newMessage(t.Context())
				msg.SetContext(context.WithValue(msg.Context(), messageKey{}, msg))
				messages = append(messages, weak.Make(msg))

				err := fixture.Handle(s.Inbox, msg, func(ctx context.Context) error {
					ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
					defer cancel()

					return send(ctx, s.Inbox.DB(), prepared, query)
				})
				require.Equal(t, "the handler fails", err != nil, true)
			}

			// A closed pgx connection has its last context, and each prepared statement may refer to such a connection.
			require.Eventually(t, "most messages are collected", func() bool {
				runtime.GC()

				messages = slices.DeleteFunc(messages, func(m weak.Pointer[message.Message]) bool { return m.Value() == nil })

				return len(messages) < 6
			})
			runtime.KeepAlive(s)
		})
	}
}
