package queue

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Statements are the part of an engine that the queue needs.
type Statements interface {
	LeaseStatements
	OrderedStatements
}

// LeaseStatements are the statements on stored messages that need no ordering lock. [Queue] exposes them.
type LeaseStatements interface {
	// MaxMessageSize returns how many bytes a message may have, and the setting of the server that says so. 0: any size.
	MaxMessageSize(ctx context.Context, tx *store.Tx) (bytes int, setting string, err error)
	// Fetch leases up to limit messages of a queue that are due, the oldest first, from a cursor on. This counts as an attempt, unless
	// it takes over a lease that had ended before the end of the last outage: its owner could not renew it.
	Fetch(ctx context.Context, tx *store.Tx, queue identity.Key, lease Lease, from Cursor, limit int) (Fetched, error)
	// Due returns those of the queues that have a message which is due.
	Due(ctx context.Context, tx *store.Tx, queues []identity.Key) (store.Keys, error)
	// Renew extends leases, and returns the keys of those that the owner still has. It does not wait for messages that a
	// transaction has locked: nobody else can lease them.
	Renew(ctx context.Context, tx *store.Tx, tokens []store.Token, d time.Duration) (store.Keys, error)
}

// OrderedStatements add, remove and reorder stored messages. Only this package calls them, while it holds the locks of the messages'
// ordering keys. Every write to a leased message is fenced by its [store.Token].
type OrderedStatements interface {
	// Unfinished looks events up, and tests whether their message is not stored but has to be: the event is unprocessed, or has
	// outputs that are not published.
	Unfinished(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Sightings, error)
	// StoreMessages stores the messages of a queue, and returns the seq of the last one. data has them all in one piece, because
	// drivers and servers are slow with lists of long values.
	StoreMessages(ctx context.Context, tx *store.Tx, queue identity.Key, lease Lease, data []byte, messages []Message) (last int64, err error)
	// RepairNumbering has new messages follow those that are there, after the numbering has started again.
	RepairNumbering(ctx context.Context, tx *store.Tx) error
	// Lock is [store.Ledger.Owned], and locks the messages. It waits for the transaction of a handler that is still committing, so that the next
	// statement sees what that has done.
	Lock(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error)
	// Finish deletes messages, records their events as processed, and returns their keys. It also deletes the outputs of those
	// that are published.
	Finish(ctx context.Context, tx *store.Tx, tokens []store.Token, published []identity.Key) (store.Keys, error)
	// Release ends leases with an outcome other than [Done], and returns the keys of the messages.
	Release(ctx context.Context, tx *store.Tx, completions []Completion) (store.Keys, error)
	// WriteHistories changes the ends of locked messages. It skips a message that would become too large for the server.
	WriteHistories(ctx context.Context, tx *store.Tx, writes []HistoryWrite) error
	// OrderingKeys returns the ordering keys of stored messages.
	OrderingKeys(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]store.OrderingKey, error)
	// Requeue makes dead letters due with all their attempts, and messages that wait for their next one due now.
	Requeue(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error)
	// LockUnleased locks the messages that have no running lease, and skips messages that another transaction has locked.
	LockUnleased(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error)
	// Abandon deletes locked messages, and records their events as processed.
	Abandon(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// DeleteResults deletes the outputs and the steps of events.
	DeleteResults(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// ReplaceMessage replaces the encoding of a locked message.
	ReplaceMessage(ctx context.Context, tx *store.Tx, key identity.Key, data []byte) error
	// Forget deletes everything about an event, its steps only if wanted, and reports whether it was on record.
	Forget(ctx context.Context, tx *store.Tx, key identity.Key, steps bool) (bool, error)

	// LockOrder keeps others from changing which message of an ordering key is due. There are fewer locks than keys. It
	// returns which server this is and since when it runs, or "" if the engine needs neither locks nor bounds.
	LockOrder(ctx context.Context, tx *store.Tx, locks []int) (server string, err error)
	// Block makes dead letters block their ordering keys, by setting their not_before to [store.Never]. Requeue clears that.
	Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error
	// MakeDue makes the first message of each unblocked ordering key due, unless one is, and returns the seq of those that are due, or 0
	// for requeued ones. bounds has a seq for each ordering key: its messages before that are dead letters
	// or requeued.
	MakeDue(ctx context.Context, tx *store.Tx, order []store.OrderingKey, bounds []int64) (map[store.OrderingKey]int64, error)
	// MakeNotDue makes the messages of ordering keys that are due wait again, unless they are leased.
	MakeNotDue(ctx context.Context, tx *store.Tx, order []store.OrderingKey, bounds []int64) error
}
