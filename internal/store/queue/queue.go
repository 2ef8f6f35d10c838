// Package queue keeps stored messages: it stores them, leases them to workers, ends the leases, and keeps the messages of an
// ordering key in order. Each engine implements [Statements] for it. A message that is handled straight from the broker
// does not pass this package.
package queue

import (
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/brokerdata"
	"github.com/watermill-inbox/inbox/internal/base/wire"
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

// NameOf returns the name of the queue of a consumer's topic, which is a hash.
func NameOf(consumer, topic string) (name identity.Key) {
	hash := sha256.Sum256(identity.AppendPrefixed(identity.AppendPrefixed(nil, consumer), topic))
	copy(name[:], hash[:])

	return name
}

// Lease is a lease on messages that begins. Its owner numbers its leases, and never uses a number twice, not even for the
// same message.
type Lease struct {
	Owner    identity.Key
	Number   int64
	Duration time.Duration
	Outage   time.Duration // how long ago the last one has ended, see [store.Outages.SinceOutage]

	tried bool // by a Store, which may have been committed without an answer
}

// Arrival is a message to be stored.
type Arrival struct {
	store.Event
	OrderingKey store.OrderingKey
	Received    []*message.Message // all messages of this event in the batch, with Message as the first; only the worker uses them
	Message     *message.Message
	Lease       bool          // store it leased, if it is new and its ordering key is not held
	Unclaimed   bool          // its attempt has left it on record as unprocessed, and Lease applies as if it were new
	Delay       time.Duration // until it is due
	Refused     error         // why it becomes a dead letter, if it is new
	DiesInTurn  bool          // if Refused, it waits like any message of its ordering key, and a worker makes it a dead letter

	// Recorded is set by Store, to the fingerprint that the event has on record afterwards.
	Recorded store.Fingerprint
}

// Result is the result of storing one Arrival.
type Result uint8

// The results of storing.
const (
	StoredBefore Result = iota // a duplicate
	StoredDue                  // due for any worker
	StoredLeased               // leased by the caller
	StoredDead                 // a dead letter, because it was refused
	StoredBehind               // not leased, because its ordering key is held
)

// Message is a message as it is written: encoded as [wire.Stored], from Start on in the data of all.
type Message struct {
	Key         identity.Key
	OrderingKey store.OrderingKey
	Leased      bool
	Delay       time.Duration
	Refused     string
	Start, Size int
}

// Store stores the arrivals that are new, and returns the result for each. The arrivals must have different keys and
// the same consumer. The leases last at least lease.Duration from start on. After an error it can be repeated with the same lease,
// which still has what an earlier try has stored.
func (q *Queue) Store(ctx context.Context, topic string, lease *Lease, arrivals []Arrival) (stored []Result, start time.Time, err error) {
	tokens := make([]store.Token, len(arrivals))
	for i, a := range arrivals {
		tokens[i] = store.Token{Key: a.Key, Owner: lease.Owner, Number: lease.Number}
	}

	again := lease.tried
	lease.tried = true

	write := func(tx *store.Tx, active activeSeqs) error {
		start, stored = time.Now(), make([]Result, len(arrivals))

		var order []store.OrderingKey
		for _, a := range arrivals {
			order = append(order, a.OrderingKey)
		}

		if _, err := q.lockOrderingKeys(ctx, tx, order); err != nil {
			return err
		}

		resolved, events, err := q.claimFormerIdentities(ctx, tx, arrivals)
		if err != nil {
			return err
		}

		fresh, known, err := q.storeNewEvents(ctx, tx, events)
		if err != nil {
			return err
		}

		var leased store.Keys // by an earlier try
		if again {
			if leased, err = q.Renew(ctx, tx, tokens, lease.Duration); err != nil {
				return err
			}
		}

		held, err := q.findHeldOfLeased(ctx, tx, resolved)
		if err != nil {
			return err
		}

		var (
			messages []Message
			data     []byte
			waiting  = make(map[store.OrderingKey]bool)
		)

		for i, a := range resolved {
			m := Message{Key: a.Key, OrderingKey: a.OrderingKey, Delay: a.Delay, Start: len(data)}
			content := wire.Stored{Event: a.Event.Event, Topic: topic, Message: a.Message, BrokerData: brokerdata.Encode(a.Message.Context())}

			arrivals[i].Recorded = recordedFingerprint(a.Event, fresh, known)

			switch leasable := a.Lease && (fresh[a.Key] || a.Unclaimed && known[a.Key].Matches); {
			case leased[a.Key]:
				stored[i] = StoredLeased

				continue
			case leasable && !held[a.OrderingKey]:
				stored[i], m.Leased = StoredLeased, true
			case (leasable || fresh[a.Key]) && a.Refused != nil && a.DiesInTurn:
				stored[i] = StoredDue
				content.History = []wire.Record{FailureRecord(wire.Refused, a.Refused)}
			case fresh[a.Key] && a.Refused != nil:
				stored[i], m.Refused = StoredDead, identity.LastError(a.Refused)
				content.History = []wire.Record{FailureRecord(wire.Dead, a.Refused)}
			case leasable:
				stored[i] = StoredBehind
			case known[a.Key].Matches && held[a.OrderingKey]: // it has had its turn, so its outputs wait for no later message
				stored[i], m.OrderingKey = StoredDue, 0
			case fresh[a.Key], known[a.Key].Matches:
				stored[i] = StoredDue
			default:
				continue
			}

			if m.OrderingKey != 0 && stored[i] != StoredDead {
				waiting[m.OrderingKey] = true
			}

			data = wire.AppendStored(data, content)
			m.Size = len(data) - m.Start
			messages = append(messages, m)
		}

		if len(messages) == 0 {
			return nil
		}

		last, err := q.statements.StoreMessages(ctx, tx, NameOf(arrivals[0].Consumer, topic), *lease, data, messages)
		if err != nil {
			return err
		}

		return q.makeStoredDue(ctx, tx, slices.Collect(maps.Keys(waiting)), last, active)
	}

	err = q.inOrder(ctx, write)
	if errors.Is(err, errNumbering) {
		q.bounds.reset()

		if err = q.db.Write(ctx, func(tx *store.Tx) error { return q.statements.RepairNumbering(ctx, tx) }); err == nil {
			err = q.inOrder(ctx, write)
		}
	}

	return stored, start, err
}

// recordedFingerprint returns the fingerprint that an event has on record after it was stored.
func recordedFingerprint(e store.Event, fresh store.Keys, known store.Sightings) store.Fingerprint {
	sighting, isKnown := known[e.Key]

	switch {
	case fresh[e.Key]:
		return e.Fingerprint
	case !isKnown && e.Former != nil: // another arrival has continued under the same former identity
		return known[e.Former.Key].Fingerprint
	default:
		return sighting.Fingerprint
	}
}

// storeNewEvents returns the keys of the new events, and tests whether the other events are unfinished.
func (q *Queue) storeNewEvents(ctx context.Context, tx *store.Tx, events []store.Event) (fresh store.Keys, unfinished store.Sightings, err error) {
	fresh, err = q.db.Ledger.StoreEvents(ctx, tx, events)
	if err != nil {
		return nil, nil, err
	}

	var known []identity.Key

	for _, e := range events {
		if !fresh[e.Key] {
			known = append(known, e.Key)
		}
	}

	if len(known) == 0 {
		return fresh, nil, nil
	}

	if unfinished, err = q.statements.Unfinished(ctx, tx, known); err == nil {
		err = tx.ConfirmRecord(ctx, known[0])
	}

	return fresh, unfinished, err
}

// errNumbering is returned when new messages have lower numbers than old ones. An upgrade by logical replication does not copy
// the state of sequences, and TRUNCATE may reset it.
var errNumbering = errors.New("the sequence of stored messages was reset")

// makeStoredDue is makeNextDue for ordering keys with a message that was just stored, of which the last has this seq, or 0 if the
// engine has no use for it.
func (q *Queue) makeStoredDue(ctx context.Context, tx *store.Tx, order []store.OrderingKey, last int64, active activeSeqs) error {
	if len(order) == 0 || last == 0 {
		return q.makeNextDue(ctx, tx, order, active)
	}

	if slices.Max(q.bounds.of(order)) > last {
		return errNumbering
	}

	if err := q.makeNextDue(ctx, tx, order, active); err != nil {
		return err
	}

	for _, seq := range active {
		if seq > last {
			return errNumbering
		}
	}

	return nil
}

// Cursor is a position in the order in which a queue's messages are fetched. The zero value is the beginning.
type Cursor struct {
	Due store.Time
	Seq int64
}

// Fetched is the result of one Fetch.
type Fetched struct {
	Messages []Leased
	Last     Cursor     // of the last message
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
	Outputs     bool
	LastError   string // see LeaseExpired
}

// LeaseExpired is put before a message's last error by each Fetch that takes over an expired lease, unless the lease expired
// during an outage. So the last error tells how many attempts in a row have ended without an outcome.
const LeaseExpired = "lease expired; "

// Outcome is what happens to a leased message at the end of its lease.
type Outcome string

// The outcomes. The SQL uses these texts.
const (
	Done      Outcome = "done"      // processed, or skipped
	Retry     Outcome = "retry"     // due again after a delay
	Dead      Outcome = "dead"      // a dead letter, out of attempts
	Rejected  Outcome = "rejected"  // a dead letter, whatever attempts it has left
	Exhausted Outcome = "exhausted" // a dead letter; this attempt does not count
	Postponed Outcome = "postponed" // due again after a delay; this attempt does not count
	Returned  Outcome = "returned"  // due now; this attempt does not count

	// Undeliverable makes a dead letter of a processed event whose outputs the broker refuses. For a processed event, the engines
	// treat every other outcome but Done as Retry.
	Undeliverable Outcome = "undeliverable"
)

// IsDead reports whether the message becomes a dead letter.
func (o Outcome) IsDead() bool {
	return o == Dead || o == Rejected || o == Exhausted || o == Undeliverable
}

// Completion is the end of one lease.
type Completion struct {
	store.Token
	OrderingKey store.OrderingKey
	Seq         int64
	Outcome     Outcome
	Delay       time.Duration
	Err         string
	History     HistoryWrite // zero if there is nothing to record
	Blocks      bool         // as a dead letter, the message blocks its ordering key
	BlockedName string       // the printable ordering key that it blocks, or ""
	Published   bool         // the event's outputs, so they can be deleted
	Forgets     bool         // with Done: the event is not on record afterwards
}

// Complete ends leases, and returns the keys of the messages that the owner still had.
func (q *Queue) Complete(ctx context.Context, completions []Completion) (owned store.Keys, err error) {
	err = q.inOrder(ctx, func(tx *store.Tx, active activeSeqs) error {
		var (
			order     []store.OrderingKey
			done      []store.Token
			published []identity.Key
			forgotten []identity.Key
			others    []Completion
			unsure    []store.Token // what happens to them depends on whether their events are processed
		)

		for _, c := range completions {
			order = append(order, c.OrderingKey)

			if c.Forgets || c.Outcome.IsDead() {
				unsure = append(unsure, c.Token)
			}

			if c.OrderingKey != 0 {
				active[c.OrderingKey] = max(active[c.OrderingKey], c.Seq)
			}

			if c.Outcome != Done {
				others = append(others, c)

				continue
			}

			done = append(done, c.Token)

			if c.Published {
				published = append(published, c.Key)
			}

			if c.Forgets {
				forgotten = append(forgotten, c.Key)
			}
		}

		order, err := q.lockOrderingKeys(ctx, tx, order)
		if err != nil {
			return err
		}

		if len(unsure) > 0 { // a transaction whose answer was lost may still be committing
			if _, err := q.statements.Lock(ctx, tx, unsure); err != nil {
				return err
			}
		}

		owned = make(store.Keys, len(completions))

		var committed store.Sightings // by a transaction whose answer was lost

		if len(forgotten) > 0 {
			if committed, err = q.db.Ledger.Processed(ctx, tx, forgotten); err != nil {
				return err
			}
		}

		if len(done) > 0 {
			finished, err := q.statements.Finish(ctx, tx, done, published)
			if err != nil {
				return err
			}

			maps.Copy(owned, finished)
		}

		for _, key := range forgotten {
			if owned[key] && !committed[key].Matches {
				if _, err := q.statements.Forget(ctx, tx, key, false); err != nil { // the next delivery needs its steps
					return err
				}
			}
		}

		if len(others) > 0 {
			released, err := q.release(ctx, tx, others)
			if err != nil {
				return err
			}

			maps.Copy(owned, released)

			if err := q.yieldToRequeued(ctx, tx, others, released); err != nil {
				return err
			}
		}

		return q.makeNextDue(ctx, tx, order, active)
	})

	return owned, err
}

// yieldToRequeued makes ordered messages wait whose attempts have failed, because a predecessor may have been requeued while they
// were leased. Otherwise makeNextDue makes them due again, with the rest of their delay.
func (q *Queue) yieldToRequeued(ctx context.Context, tx *store.Tx, completions []Completion, released store.Keys) error {
	var (
		order  []store.OrderingKey
		bounds []int64
	)

	for _, c := range completions {
		if c.OrderingKey != 0 && released[c.Key] && (c.Outcome == Retry || c.Outcome == Postponed) {
			order, bounds = append(order, c.OrderingKey), append(bounds, c.Seq)
		}
	}

	if len(order) == 0 {
		return nil
	}

	return q.statements.MakeNotDue(ctx, tx, order, bounds)
}

// release ends the leases of messages that stay in the table, and returns the keys of those that the owner still had.
func (q *Queue) release(ctx context.Context, tx *store.Tx, completions []Completion) (store.Keys, error) {
	released, err := q.statements.Release(ctx, tx, completions)
	if err != nil {
		return nil, err
	}

	var (
		histories []HistoryWrite
		blocking  []identity.Key
	)

	for _, c := range completions {
		if released[c.Key] && len(c.History.Records) > 0 {
			histories = append(histories, c.History)
		}

		if released[c.Key] && c.Blocks && c.Outcome.IsDead() {
			blocking = append(blocking, c.Key)

			if err := q.keepBlockedName(ctx, tx, c); err != nil {
				return nil, err
			}
		}
	}

	if len(blocking) > 0 {
		if err := q.statements.Block(ctx, tx, blocking); err != nil {
			return nil, err
		}
	}

	return released, q.writeHistories(ctx, tx, histories)
}
