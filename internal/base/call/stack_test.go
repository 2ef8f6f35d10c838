package call

import (
	"context"
	"runtime/pprof"
	"testing"
)

func TestIdentifiesGoroutinesWithThisRuntime(t *testing.T) {
	t.Parallel()

	if !IdentifiesGoroutines() {
		t.Errorf("the id %q does not tell goroutines apart", Goroutine())
	}
}

func TestGoroutineWithAnUnknownRuntimeNeverRepeatsAnId(t *testing.T) {
	t.Parallel()

	if first, second := goroutineOrUnique(false), goroutineOrUnique(false); first == second {
		t.Errorf("got %q twice", first)
	}
}

func TestProfilerLabelsDoNotChangeAGoroutinesId(t *testing.T) {
	t.Parallel()

	unlabelled, other := Goroutine(), make(chan string)

	pprof.Do(t.Context(), pprof.Labels("goroutine", "1"), func(context.Context) {
		go func() { other <- Goroutine() }()

		if own, otherID := Goroutine(), <-other; own != unlabelled || own == otherID {
			t.Errorf("got %q without labels, %q with labels, and %q in another goroutine", unlabelled, own, otherID)
		}
	})
}
