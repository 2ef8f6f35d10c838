package bypass

import (
	"context"
	"database/sql"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"testing"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/gate"
)

func newHandler() (*Handler, *sql.DB) {
	pool := new(sql.DB)

	return &Handler{DB: &store.DB{Pool: &sqlx.DB{DB: pool}, Gate: gate.Of(pool)}}, pool
}

func atDepth(depth int, fn func()) {
	if depth == 0 {
		fn()
	} else {
		atDepth(depth-1, fn)
	}
}

func TestFindReturnsTheHandlerOfThePoolOnThisGoroutine(t *testing.T) {
	t.Parallel()

	outer, outerPool := newHandler()
	inner, innerPool := newHandler()
	want := func(where string, got, want *Handler) {
		if got != want {
			t.Errorf("%s: got %p, want %p", where, got, want)
		}
	}

	_ = outer.Run(func() error {
		_ = inner.Run(func() error {
			atDepth(300, func() { want("deep in the inner handler", Find(innerPool), inner) })
			want("for the outer pool", Find(outerPool), outer)

			return nil
		})

		elsewhere := make(chan *Handler)
		go func() { elsewhere <- Find(outerPool) }()

		want("on another goroutine", <-elsewhere, nil)
		want("after the inner handler", Find(innerPool), nil)

		return nil
	})

	want("after the outer handler", Find(outerPool), nil)
}

func TestFindIgnoresTheFramesOfAnAbortedHandler(t *testing.T) {
	t.Parallel()

	for name, abort := range map[string]func(){"panic": func() { panic("on purpose") }, "Goexit": runtime.Goexit} {
		aborted, pool := newHandler()
		other, nested, found := &Handler{DB: aborted.DB}, &Handler{DB: aborted.DB}, make(chan *Handler, 2)

		go func() {
			defer func() {
				_ = recover()
				slot := running.add(other) // usually gets the number of the aborted handler

				defer running.remove(slot)

				found <- Find(pool)

				_ = nested.Run(func() error {
					found <- Find(pool)

					return nil
				})
			}()

			_ = aborted.Run(func() error {
				abort()

				return nil
			})
		}()

		if after, inside := <-found, <-found; after != nil || inside != nested {
			t.Errorf("%s: found %p after the handler, and %p instead of %p in the next handler", name, after, inside, nested)
		}
	}
}

func TestFindReturnsAHandlerToItsOwnDeferredCalls(t *testing.T) {
	t.Parallel()

	for name, abort := range map[string]func(){"panic": func() { panic("on purpose") }, "Goexit": runtime.Goexit} {
		outer, pool := newHandler()
		inner, found := &Handler{DB: outer.DB}, make(chan *Handler, 3)

		go func() {
			defer func() {
				_ = recover()
				found <- Find(pool)
			}()

			_ = outer.Run(func() error {
				defer func() { found <- Find(pool) }()

				return inner.Run(func() error {
					defer func() { found <- Find(pool) }()

					abort()

					return nil
				})
			})
		}()

		if got, want := []*Handler{<-found, <-found, <-found}, []*Handler{inner, outer, nil}; !slices.Equal(got, want) {
			t.Errorf("%s: found %v, want %v", name, got, want)
		}
	}
}

func TestNumbersAreReadFromTheStack(t *testing.T) {
	t.Parallel()

	for number := range 300 {
		_ = callWithNumber(1000, func() error {
			return callWithNumber(number, func() error {
				atDepth(number, func() {
					if got := stackMarks.readStack().numbers; !slices.Equal(got, []int{number, 1000}) {
						t.Errorf("got %v for %d", got, number)
					}
				})

				return nil
			})
		})
	}
}

func TestProfilerLabelsDoNotHideANumber(t *testing.T) {
	t.Parallel()

	_ = callWithNumber(6, func() error {
		pprof.Do(t.Context(), pprof.Labels("tenant", "acme"), func(context.Context) {
			if got := stackMarks.readStack().numbers; !slices.Equal(got, []int{6}) {
				t.Errorf("got %v", got)
			}
		})

		return nil
	})
}

func TestFindTellsConcurrentHandlersApart(t *testing.T) {
	t.Parallel()

	const handlers = 3 * blockSize

	var started, ended sync.WaitGroup

	started.Add(handlers)

	for range handlers {
		h, pool := newHandler()

		ended.Go(func() {
			_ = h.Run(func() error {
				started.Done()
				started.Wait()

				held, _ := h.countConnections()
				if found := Find(pool); found != h || held != 1 {
					t.Errorf("handler %d: found %p, and %d connections held", h.number, found, held)
				}

				return nil
			})
		})
	}

	ended.Wait()
}

func BenchmarkFindOutsideWhileAHandlerRuns(b *testing.B) {
	_, pool := newHandler()

	running.count.Add(1)
	defer running.count.Add(-1)

	atDepth(30, func() {
		for b.Loop() {
			Find(pool)
		}
	})
}

func BenchmarkRun(b *testing.B) {
	h, _ := newHandler()

	atDepth(20, func() {
		for b.Loop() {
			_ = h.Run(func() error { return nil })
		}
	})
}
