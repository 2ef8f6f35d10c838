package pgx_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// runScript performs steps such as "b=a.begin b.write a.commit", and returns the results of the commits, the
// rollbacks and the writes that may fail ("try"). The transaction "a" begins on db. A write's effect is the name of its
// transaction.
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
		case "try":
			results = append(results, nameOf(s.insert(ctx, open[target], target)))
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
	case strings.Contains(err.Error(), "SQLSTATE 25P02"):
		return "aborted"
	default:
		return err.Error()
	}
}

// outcome has the results of a script, and the effects that remain.
type outcome struct{ results, effects []string }

// runOnPgxAndInAHandler fails unless each script has its outcome in both places.
func runOnPgxAndInAHandler(t *testing.T, scripts map[string]outcome) {
	t.Helper()

	for script, want := range scripts {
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

func TestAnOpenNestedTransactionEndsWithItsOuterTransaction(t *testing.T) {
	t.Parallel()

	runOnPgxAndInAHandler(t, map[string]outcome{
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
	})
}

func TestANestedRollbackUndoesTheStatementsOfItsOuterTransaction(t *testing.T) {
	t.Parallel()

	runOnPgxAndInAHandler(t, map[string]outcome{
		"b=a.begin a.write b.rollback a.commit":                                    {[]string{"ok", "ok"}, nil},
		"b=a.begin a.write b.rollback a.write a.commit":                            {[]string{"ok", "ok"}, []string{"a"}},
		"a.write b=a.begin b.write a.write b.rollback a.commit":                    {[]string{"ok", "ok"}, []string{"a"}},
		"b=a.begin a.write b.commit a.commit b.rollback":                           {[]string{"ok", "ok", "closed"}, []string{"a"}},
		"b=a.begin b.write c=b.begin a.write b.write c.rollback b.commit a.commit": {[]string{"ok", "ok", "ok"}, []string{"b"}},
		"b=a.begin c=a.begin c.write c.commit b.rollback a.commit":                 {[]string{"ok", "ok", "ok"}, nil},
		"b=a.begin a.write b.write a.rollback":                                     {[]string{"ok"}, nil},
		"a.write b=a.begin a.fail b.rollback a.commit":                             {[]string{"ok", "ok"}, []string{"a"}},
		"b=a.begin a.write a.fail b.rollback a.write a.commit":                     {[]string{"ok", "ok"}, []string{"a"}},
		"b=a.begin b.write c=b.begin a.fail c.rollback b.commit a.commit":          {[]string{"ok", "ok", "ok"}, []string{"b"}},
		"a.write b=a.begin a.write b.fail a.try b.rollback a.commit":               {[]string{"aborted", "ok", "ok"}, []string{"a"}},
	})
}

func TestOnlyANestedRollbackLetsTheOuterTransactionCommitAfterAFailure(t *testing.T) {
	t.Parallel()

	runOnPgxAndInAHandler(t, map[string]outcome{
		"a.write b=a.begin a.fail b.commit b.rollback a.commit":           {[]string{"aborted", "closed", "rolled back"}, nil},
		"a.write b=a.begin a.fail b.commit a.try a.commit":                {[]string{"aborted", "aborted", "rolled back"}, nil},
		"b=a.begin a.write b.fail b.commit a.commit":                      {[]string{"aborted", "rolled back"}, nil},
		"b=a.begin a.write b.fail a.try a.commit":                         {[]string{"aborted", "rolled back"}, nil},
		"a.write b=a.begin c=b.begin a.fail c.commit b.commit a.commit":   {[]string{"aborted", "aborted", "rolled back"}, nil},
		"a.write b=a.begin c=b.begin b.fail c.commit b.rollback a.commit": {[]string{"aborted", "ok", "ok"}, []string{"a"}},
	})
}

// randomScript returns a script in which a Rollback follows each failure, and that ends with the end of "a".
func randomScript(random *rand.Rand) string {
	var steps []string

	open := []string{"a"}
	end := func(index int, action string) {
		steps = append(steps, open[index]+"."+action)
		open = open[:index]
	}

	for len(open) > 0 {
		index := random.IntN(len(open))

		switch choice := random.IntN(12); {
		case choice < 4:
			name := fmt.Sprint("n", len(steps))
			steps = append(steps, name+"="+open[index]+".begin")
			open = append(open, name)
		case choice < 8:
			steps = append(steps, open[index]+".write")
		case choice == 8:
			steps = append(steps, open[index]+".fail")

			end(len(open)-1, "rollback")
		case choice == 9:
			end(index, "rollback")
		default:
			end(len(open)-1, "commit")
		}
	}

	return strings.Join(steps, " ")
}

func TestRandomNestedTransactionsEqualThoseOfPgx(t *testing.T) {
	t.Parallel()

	plain, adopted := newService(t, 2), newService(t, 2)
	pool := pgxinbox.NewPool(adopted.Inbox, adopted.pool)
	random := rand.New(rand.NewPCG(1, 1))

	for i := range 300 {
		script := randomScript(random)
		want := plain.runScript(t.Context(), t, plain.pool, script)

		require.OK(t, adopted.Handle(fmt.Sprint("e", i), func(ctx context.Context) error {
			require.Equal(t, "results of "+script, adopted.runScript(ctx, t, pool, script), want)

			return nil
		}))
		require.Equal(t, "effects after "+script, adopted.Effects(t), plain.Effects(t))
	}
}

func TestOverlappingTransactionsOfAPoolStayIndependent(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	pool := pgxinbox.NewPool(s.Inbox, s.pool)

	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		first, err := pool.Begin(ctx)
		require.OK(t, err)

		second, err := pool.Begin(ctx)
		require.OK(t, err)

		return errors.Join(s.insert(ctx, first, "first"), second.Rollback(ctx), first.Commit(ctx))
	}))
	s.RequireOnce(t, "first")
}

// pgx would refuse these scripts. The inbox accepts them, because the failure undoes only the nested transaction, so
// the outer transaction loses no write.
func TestAFailureOfANestedTransactionAloneSparesItsOuterTransaction(t *testing.T) {
	t.Parallel()

	for script, want := range map[string][]string{
		"b=a.begin b.fail a.write a.commit b.rollback": {"ok", "ok"},
		"a.write b=a.begin b.fail b.commit a.commit":   {"rolled back", "ok"},
	} {
		s := newService(t, 2)

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			require.Equal(t, script, s.runScript(ctx, t, pgxinbox.NewPool(s.Inbox, s.pool), script), want)

			return nil
		}))
		s.RequireOnce(t, "a")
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

// This follows CHANGELOG.md.
func TestThePoolIsUsedAfterTheRollbackOfOuterWork(t *testing.T) {
	t.Parallel()

	for _, rollsBackFirst := range []bool{true, false} {
		s := newService(t, 2)
		pool := pgxinbox.NewPool(s.Inbox, s.pool)

		err := s.Handle("e1", func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				nested, err := tx.Begin(ctx)
				require.OK(t, err)
				require.OK(t, s.insert(ctx, tx, "undone"))

				if rollsBackFirst {
					require.OK(t, nested.Rollback(ctx))
				}

				_, err = pool.Exec(ctx, s.InsertEffect(), "rejection")
				_ = nested.Rollback(ctx) // as if deferred

				return err
			})
		})

		if rollsBackFirst {
			require.OK(t, err)
			s.RequireOnce(t, "rejection")
		} else {
			require.ErrorNames(t, err, "would also undo writes")
			s.RequireOnce(t)
		}
	}
}
