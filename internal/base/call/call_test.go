package call

import (
	"fmt"
	"io"
	"runtime"
	"testing"
)

func TestObserve(t *testing.T) {
	t.Parallel()

	type seen struct {
		how      Ending
		observed string
		outside  string // the error that reaches the caller
	}

	for name, c := range map[string]struct {
		fn   func() error
		want seen
	}{
		"success": {func() error { return nil }, seen{Returned, "<nil>", "<nil>"}},
		"error":   {func() error { return io.EOF }, seen{Returned, "EOF", "EOF"}},
		"panic":   {func() error { panic("boom") }, seen{Panicked, "handler panicked: boom", "panic: boom"}},
		"exit":    {func() error { runtime.Goexit(); return nil }, seen{Exited, ErrExited.Error(), ""}},
	} {
		var got seen

		done := make(chan struct{})

		go func() {
			defer close(done)

			got.outside = fmt.Sprint(Recover(func() error {
				return Observe(c.fn, func(how Ending, err error) { got.how, got.observed = how, fmt.Sprint(err) })
			}))
		}()

		if <-done; got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
