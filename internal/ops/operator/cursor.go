package operator

import (
	"fmt"
	"math"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Bookmark is where a search continues. Users get it as a cursor, which is a text in one of two formats:
//   - "place.time.seq.key" comes from [Bookmark.Format], for a search of all places;
//   - "time.seq" comes from [FormatCursor], for the deprecated search of dead letters.
//
// time, seq and key are the fields of the [store.Position] that the search has reached.
type Bookmark struct {
	Place Place
	store.Position
}

// beforeFirst is where the search of a place starts. It is the highest position, because searches run downwards.
var beforeFirst = store.Position{At: store.Never, Seq: math.MaxInt64, Key: identity.LastKey}

// nextPlace returns the bookmark at the start of the following place.
func (b Bookmark) nextPlace() Bookmark { return Bookmark{b.Place + 1, beforeFirst} }

// IsEnd reports whether everything has been searched.
func (b Bookmark) IsEnd() bool { return b.Place == endOfPlaces }

// Format returns the bookmark as a cursor, which is "" at the end.
func (b Bookmark) Format() string {
	if b.IsEnd() {
		return ""
	}

	return fmt.Sprintf("%d.%d.%d.%s", b.Place, b.At, b.Seq, b.Key)
}

// ParseBookmark accepts only texts from [Bookmark.Format] and [FormatCursor]. "" is the beginning.
func ParseBookmark(cursor string) (b Bookmark, ok bool) {
	if cursor == "" {
		return Bookmark{InUnfinished, beforeFirst}, true
	}

	if p, ok := ParseCursor(cursor); ok {
		return Bookmark{InDeadLetters, p}, true
	}

	var key string

	if _, err := fmt.Sscanf(cursor, "%d.%d.%d.%s", &b.Place, &b.At, &b.Seq, &key); err != nil {
		return b, false
	}

	if err := b.Key.Scan(key); err != nil {
		return b, false
	}

	inRange := b.Place < endOfPlaces && b.At >= 0 && b.At <= store.Never

	return b, inRange && cursor == b.Format()
}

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
