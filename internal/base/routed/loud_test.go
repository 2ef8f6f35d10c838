package routed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"
)

func TestLoudHidesOnlyTheCancellation(t *testing.T) {
	t.Parallel()

	quiet := errors.Join(&os.PathError{Op: "read", Err: io.EOF}, context.Canceled)
	loud := fmt.Errorf("wrapped: %w", Loud(quiet))

	if errors.Is(loud, context.Canceled) || !HasCancellation(loud) {
		t.Errorf("%v does not hide a cancellation", loud)
	}

	if !errors.Is(loud, io.EOF) || !errors.As(loud, new(*os.PathError)) || loud.Error() != "wrapped: "+quiet.Error() {
		t.Errorf("%v has lost a part of %v", loud, quiet)
	}
}

func TestLoudKeepsOtherErrors(t *testing.T) {
	t.Parallel()

	for _, err := range []error{nil, io.EOF, context.DeadlineExceeded} {
		if got := Loud(err); got != err || HasCancellation(got) { //nolint:errorlint // it must be the same value
			t.Errorf("Loud(%v) = %#v", err, got)
		}
	}
}
