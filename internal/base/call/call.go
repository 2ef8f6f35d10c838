// Package call runs and observes the user's functions. It tells a return, a panic and [runtime.Goexit] apart,
// identifies the calling goroutine, and schedules checks at intervals or for a sample of the calls.
package call

import "errors"

// Ending is the way in which a function has ended.
type Ending uint8

// The endings of a function.
const (
	Returned Ending = iota
	Panicked
	Exited // by runtime.Goexit, which t.FailNow calls
)

// ErrExited describes a function that called [runtime.Goexit].
var ErrExited = errors.New("handler ended its goroutine")

// Observe calls fn. Whether fn returns, panics or exits, Observe then calls the callback ended. ended gets fn's error,
// or an error that describes the panic or the exit. A panic continues afterwards on the same stack, so its trace still
// begins in fn.
func Observe(fn func() error, ended func(how Ending, err error)) error {
	returned := false
	defer IfAborted(&returned, ended)

	err := fn()
	returned = true

	ended(Returned, err)

	return err
}

// Recover calls fn, and returns a panic as an error. It is for the inbox's own goroutines, which no router protects.
func Recover(fn func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = PanicError(value)
		}
	}()

	return fn()
}

// IfAborted detects a panic or an exit as [Observe] does, without wrapping the function in another call. Defer it, and
// set *returned before the function returns. It calls aborted if the function panics or exits instead. A panic
// continues afterwards.
func IfAborted(returned *bool, aborted func(how Ending, err error)) {
	if *returned {
		return
	}

	if value := recover(); value != nil {
		aborted(Panicked, HandlerPanic(value))
		panic(value)
	}

	aborted(Exited, ErrExited)
}

// PanicError describes a panic, given the result of recover. Call it from the deferred function.
func PanicError(value any) error { return newPanicError("panic", value) }

// HandlerPanic is like [PanicError], for the panic of a handler.
func HandlerPanic(value any) error { return newPanicError("handler panicked", value) }
