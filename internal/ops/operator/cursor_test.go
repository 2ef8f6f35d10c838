package operator

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/store"
)

func TestParseCursor_accepts_only_formatted_positions(t *testing.T) {
	t.Parallel()

	want := store.Position{At: 1_700_000_000_000_000, Seq: 42}
	if got, ok := ParseCursor(FormatCursor(want)); !ok || got != want {
		t.Errorf("got %v, %t, want %v", got, ok, want)
	}

	for _, cursor := range []string{"x", "1", "0.1", "-1.1", "01.1", "1.1 ", "253402300799000001.1"} {
		if p, ok := ParseCursor(cursor); ok {
			t.Errorf("%q was accepted as %v", cursor, p)
		}
	}
}
