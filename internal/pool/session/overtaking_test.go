package session

import (
	"testing"
	"testing/synctest"

	"github.com/watermill-inbox/inbox/internal/store/storetest"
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
				f := newFixture(t, storetest.Engine{})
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

	f := newFixture(t, storetest.Engine{})
	inner := f.beginIn(f.scope)

	f.ok(f.exec(inner, insert))
	f.ok(f.exec(f.scope, insertB))
	f.ok(f.exec(inner, insert))

	done := make(chan error)

	go func() { done <- f.exec(inner, insert) }()

	f.is(<-done, ErrMustRetry)
}

// countingOwner counts how often the session identifies a goroutine, which may read the stack.
type countingOwner struct{ questions int }

func (o *countingOwner) IsCalling() bool {
	o.questions++

	return true
}

func TestOpenTransactionsAddNoReadsOfTheStack(t *testing.T) {
	t.Parallel()

	for name, next := range map[string]func(f *fixture, outer, latest *Scope) *Scope{
		"side by side":      func(f *fixture, outer, _ *Scope) *Scope { return f.beginIn(outer) },
		"inside each other": func(f *fixture, _, latest *Scope) *Scope { return f.beginIn(latest) },
		"of InTx": func(f *fixture, _, _ *Scope) *Scope {
			inner, err := f.scope.BeginInTx()
			f.ok(err)

			return inner
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			questionsPerTx := func(count int) int {
				f, owner := newFixture(t, storetest.Engine{}), new(countingOwner)
				f.session.RecogniseOwner(owner)

				outer := f.beginIn(f.scope)
				latest := outer

				for range count {
					latest = next(f, outer, latest)
					f.ok(f.exec(latest, insert))
					f.ok(f.exec(outer, insertB))
				}

				return owner.questions / count
			}

			if few, many := questionsPerTx(20), questionsPerTx(200); many > 2*few {
				t.Errorf("each of 20 transactions identifies its goroutine %d times, and each of 200 %d times", few, many)
			}
		})
	}
}

func TestOvertakingByAnotherGoroutineCountsAfterOwnWrites(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, storetest.Engine{})
		inner := f.beginIn(f.scope)

		f.ok(f.exec(inner, insert))
		f.ok(f.exec(f.scope, insertB))
		f.ok(f.exec(f.scope, insertB))
		f.ok(<-f.execElsewhere(insertB))
		f.is(f.exec(inner, insert), ErrMustRetry)
	})
}
