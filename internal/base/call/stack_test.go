package call

import "testing"

func TestIdentifiesGoroutines_with_this_runtime(t *testing.T) {
	t.Parallel()

	if !IdentifiesGoroutines() {
		t.Errorf("the id %q does not tell goroutines apart", Goroutine())
	}
}

func TestGoroutine_with_an_unknown_runtime_never_repeats_an_id(t *testing.T) {
	t.Parallel()

	if first, second := goroutineOrUnique(false), goroutineOrUnique(false); first == second {
		t.Errorf("got %q twice", first)
	}
}
