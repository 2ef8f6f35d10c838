package operator

import (
	"fmt"

	"github.com/watermill-inbox/inbox/internal/store"
)

const cursorFormat = "%d.%d"

// FormatCursor returns the text with which a search continues from a position, and "" for the zero position.
func FormatCursor(p store.Position) string {
	if p == (store.Position{}) {
		return ""
	}

	return fmt.Sprintf(cursorFormat, p.At, p.Seq)
}

// ParseCursor accepts only texts from [FormatCursor]. "" is the position before the newest dead letter.
func ParseCursor(cursor string) (p store.Position, ok bool) {
	if cursor == "" {
		return store.Position{At: store.Never}, true
	}

	_, err := fmt.Sscanf(cursor, cursorFormat, &p.At, &p.Seq)

	return p, err == nil && p.At > 0 && p.At <= store.Never && cursor == FormatCursor(p)
}
