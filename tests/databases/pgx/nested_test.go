package pgx_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// runScript performs steps such as "b=a.begin b.write a.commit", and returns the results of the commits and rollbacks.
// The transaction "a" begins on db. A write's effect is the name of its transaction.
func (s *service) runScript(ctx context.Context, t *testing.T, db sender, script string) (results []string) {
	t.Helper()

	outer, err := db.Begin(ctx)
	require.OK(t, err)

	open := map[string]pgx.Tx{"a": outer}

	for step := range strings.FieldsSeq(script) {
		target, action, _ := strings.Cut(step, ".")

		switch action {
		case "begin":
			name, parent, _ := strings.Cut(target, "=")
			open[name], err = open[parent].Begin(ctx)
			require.OK(t, err)
		case "write":
			require.OK(t, s.insert(ctx, open[target], target))
		case "fail":
			_, err = open[target].Exec(ctx, "SELECT 1 / 0")
			requireDivisionByZero(t, err)
		case "commit":
			results = append(results, nameOf(open[target].Commit(ctx)))
		case "rollback":
			results = append(results, nameOf(open[target].Rollback(ctx)))
		default:
			t.Fatalf("unknown step %q", step)
		}
	}

	return results
}

func nameOf(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, pgx.ErrTxClosed):
		return "closed"
	case errors.Is(err, pgx.ErrTxCommitRollback):
		return "rolled back"
	default:
		return err.Error()
	}
}

func TestAnOpenNestedTransactionEndsWithItsOuterTransaction(t *testing.T) {
	t.Parallel()

	for script, want := range map[string]struct{ results, effects []string }{
		"b=a.begin b.write a.commit b.rollback":                                      {[]string{"ok", "closed"}, []string{"b"}},
		"a.write b=a.begin b.write c=b.begin c.write a.commit c.rollback b.rollback": {[]string{"ok", "closed", "closed"}, []string{"a", "b", "c"}},
		"b=a.begin b.write c=a.begin c.write a.commit c.rollback b.rollback":         {[]string{"ok", "closed", "closed"}, []string{"b", "c"}},
		"b=a.begin b.write a.write a.commit b.rollback":                              {[]string{"ok", "closed"}, []string{"a", "b"}},
		"b=a.begin c=b.begin c.write b.commit a.commit c.rollback":                   {[]string{"ok", "ok", "closed"}, []string{"c"}},
		"a.write b=a.begin b.write a.rollback b.commit":                              {[]string{"ok", "closed"}, nil},
		"a.write b=a.begin c=b.begin c.write b.rollback a.commit":                    {[]string{"ok", "ok"}, []string{"a"}},
		"a.write b=a.begin c=a.begin c.write b.rollback a.commit":                    {[]string{"ok", "ok"}, []string{"a"}},
		"a.write b=a.begin b.write b.fail a.commit b.rollback":                       {[]string{"rolled back", "closed"}, nil},
		"a.write b=a.begin b.write a.fail a.commit b.rollback":                       {[]string{"rolled back", "closed"}, nil},
		"a.write b=a.begin b.write b.fail b.rollback a.commit":                       {[]string{"ok", "ok"}, []string{"a"}},
	} {
		t.Run(script+" on pgx's own pool", func(t *testing.T) {
			t.Parallel()

			s := newService(t, 2)
			require.Equal(t, "results", s.runScript(t.Context(), t, s.pool, script), want.results)
			s.RequireOnce(t, want.effects...)
		})

		t.Run(script+" in a handler", func(t *testing.T) {
			t.Parallel()

			s := newService(t, 2)
			pool := pgxinbox.NewPool(s.Inbox, s.pool)

			var results []string

			require.OK(t, s.Handle("e1", func(ctx context.Context) error {
				results = s.runScript(ctx, t, pool, script)

				return nil
			}))
			require.Equal(t, "results", results, want.results)
			s.RequireOnce(t, want.effects...)
		})
	}
}

func TestOverlappingTransactionsOfInboxDBStayIndependent(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)

	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		first, err := s.Inbox.DB().BeginTx(ctx, nil)
		require.OK(t, err)
		require.OK(t, s.WriteEffect(ctx, first, "first"))

		second, err := s.Inbox.DB().BeginTx(ctx, nil)
		require.OK(t, err)

		return errors.Join(s.WriteEffect(ctx, second, "second"), first.Commit(), second.Rollback())
	}))
	s.RequireOnce(t, "first")
}
