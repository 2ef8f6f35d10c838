// Package queue keeps stored messages: it stores them, leases them to workers, completes the leases, and keeps the
// messages of an ordering key in order. Each engine implements [Statements] for it. A message that is handled straight
// from the broker does not pass this package.
//
// A stored message is due when a worker may lease it. Its seq is its position in the order of storing. A bound is a seq
// at which the lookup of an ordering key's messages may start; see the type bounds.
//
// Every write to a stored message is fenced by its lease, in the same statement or under a lock that has checked it,
// and uses the database's clock. Change tests/storing/leasemodel together with this protocol.
package queue

import (
	"context"
	"crypto/sha256"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Queue stores messages and completes their leases, and keeps messages with the same ordering key in order.
type Queue struct {
	LeaseStatements

	statements OrderedStatements // unexported because they need the locks of the ordering keys
	db         *store.DB
	bounds     *bounds
}

// For returns the Queue of an inbox or a shard, whose engine must implement [Statements].
func For(db *store.DB) *Queue {
	engine := db.Engine.(Statements)

	return &Queue{LeaseStatements: engine, statements: engine, db: db, bounds: store.StateOf[bounds](db)}
}

// NameOf returns the name of the queue that has a consumer's messages from a topic. The name is a hash.
func NameOf(consumer, topic string) (name identity.Key) {
	hash := sha256.Sum256(identity.AppendPrefixed(identity.AppendPrefixed(nil, consumer), topic))
	copy(name[:], hash[:])

	return name
}

// Lease describes a new lease on messages. An owner numbers its leases, and never uses a number twice, not even for the
// same message.
type Lease struct {
	Owner    identity.Key
	Number   int64
	Duration time.Duration
	Outage   time.Duration // the time since the last outage, see [store.Outages.SinceOutage]

	tried bool // Store has been called with this lease, and may have committed despite an error
}

// Cursor is a position in the order in which a queue's messages are fetched. The zero value is the beginning.
type Cursor struct {
	Due store.Time
	Seq int64
}

// Fetched is the result of one Fetch.
type Fetched struct {
	Messages []Leased
	Last     Cursor     // the position of the last message
	Now      store.Time // 0 if the engine needs no cursors
}

// Leased is a message that was leased.
type Leased struct {
	store.Token
	ShardKey    store.ShardKey
	OrderingKey store.OrderingKey
	Seq         int64 // its position in the order of storing; 0 if it was requeued, on engines with bounds
	Attempts    int
	ReceivedAt  store.Time // 0 if the event is not on record
	Data        []byte     // see wire.DecodeStored
	Processed   bool       // only its outputs remain to be published
	Outputs     bool       // the event has stored outputs
	LastError   string     // see LeaseExpired
}

// LeaseExpired is put before a message's last error by each Fetch that takes over an expired lease, unless the lease
// expired during an outage. So the last error tells how many attempts in a row have ended without an outcome.
const LeaseExpired = "lease expired; "

// Statements are the part of an engine that the queue needs.
type Statements interface {
	LeaseStatements
	OrderedStatements
}

// LeaseStatements are the statements on stored messages that need no ordering lock. [Queue] exposes them.
type LeaseStatements interface {
	// MaxMessageSize returns the largest size of a message, or 0 for no limit, and the name of the server's setting.
	MaxMessageSize(ctx context.Context, tx *store.Tx) (bytes int, setting string, err error)
	// Fetch leases up to limit due messages of a queue, oldest first, starting at a cursor. A fetch counts as an
	// attempt, unless it takes over a lease that expired before the last outage ended, when its owner could not renew
	// it.
	Fetch(ctx context.Context, tx *store.Tx, queue identity.Key, lease Lease, from Cursor, limit int) (Fetched, error)
	// Due returns the queues that have a due message.
	Due(ctx context.Context, tx *store.Tx, queues []identity.Key) (store.Keys, error)
	// Renew extends leases, and returns the keys of the messages whose tokens are still valid. It does not wait for
	// locked messages, because no other worker can lease them.
	Renew(ctx context.Context, tx *store.Tx, tokens []store.Token, d time.Duration) (store.Keys, error)
}

// OrderedStatements add, remove and reorder stored messages. Only this package calls them, while it holds the locks of
// the messages' ordering keys. Every write to a leased message is fenced by its [store.Token].
type OrderedStatements interface {
	// Unfinished looks events up, and sets Matches for each event whose message has to be stored again. Such an event
	// has no stored message, and either is unprocessed, or has outputs that are not published.
	Unfinished(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Sightings, error)
	// StoreMessages stores the messages of a queue, and returns the last message's seq. data has the concatenated
	// encodings, because drivers and servers are slow with lists of long values.
	StoreMessages(
		ctx context.Context, tx *store.Tx, queue identity.Key, lease Lease, data []byte, messages []Message,
	) (last int64, err error)
	// RepairNumbering advances the sequence past the seq of every stored message, after the sequence was reset.
	RepairNumbering(ctx context.Context, tx *store.Tx) error
	// Lock is like [store.Ledger.Owned], and also locks the messages. It waits for a handler's transaction that is
	// still committing, so that the next statement sees that transaction's writes.
	Lock(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error)
	// Finish deletes messages, records their events as processed, and returns their keys. It also deletes the outputs
	// of the events in published.
	Finish(ctx context.Context, tx *store.Tx, tokens []store.Token, published []identity.Key) (store.Keys, error)
	// Release ends leases with an outcome other than [Done], and returns the keys of the messages.
	Release(ctx context.Context, tx *store.Tx, completions []Completion) (store.Keys, error)
	// WriteHistories updates the histories at the ends of locked messages. It skips a message that would become too
	// large for the server.
	WriteHistories(ctx context.Context, tx *store.Tx, writes []HistoryWrite) error
	// OrderingKeys returns the ordering keys of stored messages.
	OrderingKeys(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]store.OrderingKey, error)
	// Requeue makes dead letters due, and resets their attempts. A message that waits for its next attempt also becomes
	// due.
	Requeue(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error)
	// LockUnleased locks the messages that have no running lease, and skips messages that another transaction has
	// locked.
	LockUnleased(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error)
	// Abandon deletes locked messages, and records their events as processed.
	Abandon(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// DeleteResults deletes the outputs and the steps of events.
	DeleteResults(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// ReplaceMessage replaces the encoding of a locked message.
	ReplaceMessage(ctx context.Context, tx *store.Tx, key identity.Key, data []byte) error
	// Forget deletes everything about an event, and reports whether it was on record. It deletes the event's steps (see
	// [store.Step]) only if steps is set.
	Forget(ctx context.Context, tx *store.Tx, key identity.Key, steps bool) (bool, error)

	// LockOrder takes numbered locks, which keep other transactions from changing which message of an ordering key is
	// due. Several ordering keys share a lock. LockOrder returns a text that identifies the server and its start time,
	// or "" if the engine needs neither locks nor bounds.
	LockOrder(ctx context.Context, tx *store.Tx, locks []int) (server string, err error)
	// Block makes dead letters block their ordering keys, by setting their not_before to [store.Never]. Requeue clears
	// that.
	Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// MakeDue makes the oldest message due for each unblocked ordering key without a due message. It returns the seq of
	// each key's due message, or 0 if that message was requeued. bounds has one seq per ordering key, before which the
	// key has only dead letters and requeued messages.
	MakeDue(
		ctx context.Context, tx *store.Tx, order []store.OrderingKey, bounds []int64,
	) (map[store.OrderingKey]int64, error)
	// MakeNotDue makes the due message of each ordering key wait again, unless the message is leased.
	MakeNotDue(ctx context.Context, tx *store.Tx, order []store.OrderingKey, bounds []int64) error
}
