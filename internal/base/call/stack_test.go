package call

import "testing"

func TestIdentifiesGoroutines_with_this_runtime(t *testing.T) {
	t.Parallel()

	if !IdentifiesGoroutines() {
		t.Errorf("the id %q does not tell goroutines apart", Goroutine())
	}
}
