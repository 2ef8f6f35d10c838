package bridge

import (
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
)

// IsPlaceholder reports whether id only stands in for a real id, so that the inbox treats it as missing.
func IsPlaceholder(id string) bool { return identity.IsPlaceholder(id) }

// FoldName returns a name in lower case and without separators.
func FoldName(name string) string { return producer.FoldName(name) }

// Spellings returns the distinct forms in which an event id that an operator has entered may be on record: the id
// itself first, and a UUID also in lower and in upper case.
func Spellings(id string) []string {
	all := producer.Spellings(id)
	others := slices.DeleteFunc(all[1:], func(s string) bool { return s == id })

	return slices.Compact(append([]string{id}, others...))
}

// Event has the fields of inbox.Event.
type Event = identity.Event

// HasID is [operator.HasID].
func HasID(ev Event, key [16]byte, id string) bool { return operator.HasID(ev, key, id) }
