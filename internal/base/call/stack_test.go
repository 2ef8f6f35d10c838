package call

import "testing"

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
