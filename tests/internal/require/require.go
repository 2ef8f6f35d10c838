// Package require has checks that end a test if they fail.
package require

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

// Patience is how long a test waits for something that must happen. It is long because the machine may be busy: a test
// that passes never waits for all of it.
const Patience = time.Minute

// OK fails the test if err is not nil.
func OK(t testing.TB, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// ErrorIs fails the test unless errors.Is(err, target) is true.
func ErrorIs(t testing.TB, err, target error) {
	t.Helper()

	if !errors.Is(err, target) {
		t.Fatalf("got error %v, want one that is %v", err, target)
	}
}

// ErrorNames fails the test unless the error's text contains all words.
func ErrorNames(t testing.TB, err error, words ...string) {
	t.Helper()

	if err == nil {
		t.Fatalf("got no error, want one that names %q", words)
	}

	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("error %q does not name %q", err, word)
		}
	}
}

// Equal fails the test unless got and want are deeply equal. It prints a diff of long or composite values.
func Equal[T any](t testing.TB, what string, got, want T) {
	t.Helper()

	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: %s", what, mismatch(got, want))
	}
}

// Await returns the next value from a channel, or the zero value if the channel is closed.
func Await[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()

	return AwaitWithin(t, Patience, what, ch)
}

// AwaitWithin is Await for what may take longer.
func AwaitWithin[T any](t testing.TB, patience time.Duration, what string, ch <-chan T) T {
	t.Helper()

	select {
	case v := <-ch:
		return v
	case <-time.After(patience):
		t.Fatalf("waited %s for %s", patience, what)
		panic("unreachable")
	}
}

// Eventually waits until condition returns true.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	EventuallyWithin(t, Patience, what, condition)
}

// EventuallyWithin is Eventually for what may take longer.
func EventuallyWithin(t testing.TB, patience time.Duration, what string, condition func() bool) {
	t.Helper()

	for start := time.Now(); !condition(); {
		waited := time.Since(start)
		if waited > patience {
			t.Fatalf("waited %s in vain: %s", patience, what)
		}

		// Most conditions query a database. Asking less often leaves processor time to what the test waits for.
		time.Sleep(min(max(waited/10, 2*time.Millisecond), 100*time.Millisecond))
	}
}
