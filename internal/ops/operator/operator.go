// Package operator lets people inspect and repair an inbox: it lists, searches and counts events, requeues, discards
// and erases them, pauses consumers, and copies an inbox to another database. The command line, the console and the
// operator methods of Inbox use it.
package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Operator works on the tables of one inbox or shard. It is safe for concurrent use.
type Operator struct {
	Statements

	db *store.DB
}

// For returns the Operator of db, whose engine must implement [Statements].
func For(db *store.DB) *Operator { return &Operator{Statements: db.Engine.(Statements), db: db} }

// Statements are the operator's statements that need no lock on an ordering key. Package queue has the others.
//
// A step is a named value that is stored with an event: the result of an inbox.Once, or a fact that the inbox keeps,
// such as a resolution (see resolution.go). A note is a named text in the upkeep table. A seq numbers the stored
// messages in the order of storing.
type Statements interface {
	// Discard deletes the messages of dead letters that were given up before a time, and records their events as
	// processed.
	Discard(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time) (store.Keys, error)
	// KeepSteps stores steps for events that are on record, and skips the steps that already exist.
	KeepSteps(ctx context.Context, tx *store.Tx, steps []EventStep) error
	// StepsWithPrefix returns the events' steps whose names begin with prefix, which must not contain wildcards of
	// LIKE.
	StepsWithPrefix(ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string) ([]EventStep, error)
	// Pause keeps workers from leasing a consumer's messages. A pause is a note in the upkeep table, with record as its
	// text, and ends when that note is deleted.
	Pause(ctx context.Context, tx *store.Tx, consumer, record string) error
	// Paused returns the paused consumers, ordered by name.
	Paused(ctx context.Context, tx *store.Tx) ([]string, error)

	// CopyStatements returns how to read a part of an inbox, and how to write it in another database.
	CopyStatements(part Part) CopyStatements

	// Page returns the positions of the next events of a listing.
	Page(ctx context.Context, tx *store.Tx, l Listing, after store.Position, limit int) ([]store.Position, error)
	// ScanDeadLetters reads a page of [NewestDeadLetters], and tests whether the encoded messages contain a text. It
	// skips the test if the text is empty.
	ScanDeadLetters(
		ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
	) ([]Candidate, error)
	// NewestUnfinished returns the seqs and keys of the messages that are not dead and have a seq below before, the
	// highest seq first. It reads no dead letter.
	NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error)
	// ScanMessages tests whether stored messages contain a text, and returns the results in any order. It reads the
	// messages' data only if the text is not empty.
	ScanMessages(ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte) ([]Candidate, error)
	// ScanResults tests whether the rows of [InSteps] or [InOutputs] before a key contain a text, the highest key
	// first.
	ScanResults(
		ctx context.Context, tx *store.Tx, place Place, before identity.Key, limit int, text []byte,
	) ([]Candidate, error)
	// Search returns the keys of events between lowest and highest whose printable id is among ids, the spellings of
	// one id. It reads all events in that range.
	Search(ctx context.Context, tx *store.Tx, ids [3]string, lowest, highest identity.Key) ([]identity.Key, error)
	// Entries returns what is on record about events, in any order, with their messages if wanted.
	Entries(ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool) ([]Entry, error)
	// Heads returns the first bytes of encoded messages, in any order.
	Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]Head, error)
	// CountBehind counts, for each dead letter, the messages that share its ordering key and are not dead, up to a
	// limit.
	CountBehind(ctx context.Context, tx *store.Tx, keys []identity.Key, limit int) ([]Blockage, error)
	// Counts counts events by span and consumer. In each span, it reads up to limit events whose keys contain a time,
	// ordered by that time, and up to limit other events, in the order of processing.
	Counts(ctx context.Context, tx *store.Tx, spans []Span, limit int) ([]Count, error)
	// Stats counts unfinished messages and dead letters by consumer. For each kind, limit is divided among the queues,
	// but no queue gets less than leastOfQueue.
	Stats(ctx context.Context, tx *store.Tx, limit, leastOfQueue int) ([]ConsumerStats, error)
	// Size returns the size of all tables on disk.
	Size(ctx context.Context, tx *store.Tx) (Size, error)
}

// RequeueAll makes dead letters due again, with their full number of attempts. It also makes messages due that wait for
// their next attempt, and returns the total number. A requeued message goes before the waiting messages of its ordering
// key, but not before a leased message.
func (o *Operator) RequeueAll(ctx context.Context, keys []identity.Key) (int64, error) {
	return o.changeMessages(ctx, keys, requeueing, func(c *queue.Change) (int, error) {
		return c.Requeue(ctx, wire.NewRecord(wire.Requeued))
	})
}

// DiscardAll deletes dead letters, whose events then count as processed, and unpublished outputs. It returns the number
// of events.
func (o *Operator) DiscardAll(ctx context.Context, keys []identity.Key, d Decision) (int64, error) {
	return o.changeMessages(ctx, keys, abandoning, func(c *queue.Change) (int, error) {
		handled, err := o.discardUnpublished(ctx, c, keys, d)
		if err != nil {
			return 0, err
		}

		dead, err := o.DiscardOlder(ctx, c.Tx, keys, store.Never, wire.Discarded, d)

		return dead + handled, err
	})
}

// The access that each action needs. It is checked first, because an action would succeed without effect if row-level
// security hid its rows.
var (
	requeueing = schema.Needs{"payloads": schema.Change}
	abandoning = schema.Needs{"payloads": schema.Change | schema.Remove, "ledger": schema.Change}
	erasing    = schema.Needs{
		"payloads": schema.Change | schema.Remove,
		"ledger":   schema.Change,
		"outputs":  schema.Remove,
		"steps":    schema.Remove,
	}
	forgetting = schema.Needs{
		"payloads": schema.Remove,
		"ledger":   schema.Remove,
		"outputs":  schema.Remove,
		"steps":    schema.Remove,
	}
	pausing = schema.Needs{"upkeep": schema.Remove}

	droppingOutputs = schema.Needs{"outputs": schema.Remove}
)

// changeMessages calls [queue.ChangeMessages], but fails before the change if row-level security denies the needed
// access.
func (o *Operator) changeMessages(
	ctx context.Context, keys []identity.Key, needed schema.Needs, change func(c *queue.Change) (int, error),
) (int64, error) {
	return queue.ChangeMessages(ctx, o.db, keys, func(c *queue.Change) (int, error) {
		if err := schema.For(o.db).CheckPolicies(ctx, c.Tx, needed); err != nil {
			return 0, err
		}

		return change(c)
	})
}

// ForgetEvent deletes everything about an event, and reports whether there was anything.
func (o *Operator) ForgetEvent(ctx context.Context, key identity.Key) (known bool, err error) {
	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		if err := forgetPlaceholders(ctx, shard, key); err != nil {
			return err
		}

		found, err := queue.For(shard).Forget(ctx, key)
		known = known || found

		return err
	})

	return known, err
}

// forgetPlaceholders deletes an event's placeholders, with their copies of its outputs. A placeholder is a record under
// the event's former identity. It makes old processes, which still use that identity, skip the event; see
// inbox.WithFormerIdentity.
func forgetPlaceholders(ctx context.Context, shard *store.DB, key identity.Key) error {
	placeholders, err := store.Query(ctx, shard, func(tx *store.Tx) (found []identity.Key, err error) {
		if err := schema.For(shard).CheckPolicies(ctx, tx, forgetting); err != nil {
			return nil, err
		}

		links, err := tx.ReadLinks(ctx, key)
		for _, l := range links {
			if l.Relation != store.FormerIdentity {
				continue
			}

			// Check that the record is still this event's placeholder. The placeholder may have been deleted, and an
			// old process may have recorded the event under the same key since.
			writer, _, err := tx.PlaceholderOf(ctx, l.To)
			if err != nil {
				return nil, err
			}

			if writer == key {
				found = append(found, l.To)
			}
		}

		return found, err
	})
	if err != nil {
		return err
	}

	for _, placeholder := range placeholders {
		if _, err := queue.For(shard).Forget(ctx, placeholder); err != nil {
			return err
		}
	}

	return nil
}
