package session

import (
	"testing"
	"testing/synctest"

	"github.com/watermill-inbox/inbox/internal/pool/fakedb"
)

func TestOvertaking(t *testing.T) {
	t.Parallel()

	const lock = "SELECT n FROM a FOR UPDATE"

	for name, c := range map[string]struct {
		before, beside, after string // the transaction's statements, if any, around another goroutine's statement
		want                  error
	}{
		"a transaction may commit after a write":        {before: lock, beside: insertB},
		"a transaction may continue after a read":       {before: lock, beside: selectOne, after: insert},
		"an unused transaction may begin after a write": {beside: insertB, after: insert},
		"a transaction cannot continue after a write":   {before: selectOne, beside: insertB, after: insert, want: errOvertaken},
		"a transaction cannot continue after a lock":    {before: lock, beside: lock, after: selectOne, want: errOvertaken},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, fakedb.Engine{})
				inner := f.beginIn(f.scope)

				if c.before != "" {
					f.ok(f.exec(inner, c.before))
				}

				if f.ok(<-f.execElsewhere(c.beside)); c.after != "" {
					_ = f.exec(inner, c.after)
				}

				_ = inner.Commit()

				f.is(f.session.Check(), c.want)
			})
		})
	}
}

func TestOvertakingDependsOnTheGoroutineThatContinues(t *testing.T) {
	t.Parallel()

	f := newFixture(t, fakedb.Engine{})
	inner := f.beginIn(f.scope)

	f.ok(f.exec(inner, insert))
	f.ok(f.exec(f.scope, insertB))
	f.ok(f.exec(inner, insert))

	done := make(chan error)

	go func() { done <- f.exec(inner, insert) }()

	f.is(<-done, ErrMustRetry)
}
