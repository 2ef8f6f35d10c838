package sqlite

import "testing"

type (
	withHook      struct{}
	withOtherHook struct{}
)

func (withHook) RegisterCommitHook(func() int32)     {}
func (withOtherHook) RegisterCommitHook(func() bool) {}

func TestCheckDriverNeedsACommitHookOfTheKnownForm(t *testing.T) {
	t.Parallel()

	for conn, wantWeakness := range map[any]bool{withHook{}: false, withOtherHook{}: true, struct{}{}: true} {
		if weakness := (Engine{}).CheckDriver(conn); (weakness != "") != wantWeakness {
			t.Errorf("%T: got the weakness %q", conn, weakness)
		}

		registerCommitHook(conn, func() bool { return true }) // must not panic
	}
}
