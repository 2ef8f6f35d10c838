package attempt

import "github.com/watermill-inbox/inbox/internal/store"

// Claim says how a transaction claims the event.
type Claim struct {
	Kind Kind
	// UnlessOccupied is the ordering key of an unstored message, or 0. The message must not overtake the stored
	// messages of this key.
	UnlessOccupied store.OrderingKey

	// ForeignLease is the lease under which an inbox with another connection pool has dispatched this event, or nil.
	// That inbox may use the same tables.
	ForeignLease *store.Token

	// The remaining fields describe a leased message.
	Token       store.Token
	Ordered     bool // the message has an ordering key, so its completion must make the key's next message due
	Unpublished bool // the event is already processed, and only its outputs remain to be published
	WasRejected bool // the broker has rejected the outputs in the previous attempt
	Retries     int  // the attempts that counted before this attempt
}

// Kind is the way in which a message has reached its handler.
type Kind uint8

// The kinds of claims.
const (
	Plain    Kind = iota // from the broker's own subscriber, which redelivers it after a failure
	Unstored             // from the broker through an inbox subscriber, which stores it after a failure
	Leased               // from the inbox's table
)

// IsLeased reports whether the transaction completes a stored message.
func (c Claim) IsLeased() bool { return c.Kind == Leased }

// Number returns the number of the attempt, starting at 1.
func (c Claim) Number() int { return c.Retries + 1 }
