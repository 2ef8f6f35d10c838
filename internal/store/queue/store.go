package queue

import (
	"context"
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

// Store stores the arrivals that are new, and returns the result for each. The arrivals must have different keys and
// the same consumer. A message that is stored leased stays leased for at least lease.Duration after the returned time
// start. After an error, call Store again with the same lease. The failed call may have committed, and the new call
// then finds the messages that it has leased.
//
// Store runs one transaction, which has these steps:
//
//  1. recordEvents locks the ordering keys and writes the events to the ledger, which shows which events are new.
//  2. Store finds the messages that an earlier call has leased, and the ordering keys that are occupied.
//  3. buildRows decides what becomes of each arrival (see findings.place), and encodes the messages.
//  4. Store inserts the messages, and makeStoredDue makes the first message of each ordering key due.
//
// If the last step finds that the numbering of messages was reset (errNumbering), Store repairs the numbering, and runs
// the transaction once more.
func (q *Queue) Store(
	ctx context.Context, topic string, lease *Lease, arrivals []Arrival,
) (stored []Result, start time.Time, err error) {
	tokens := make([]store.Token, len(arrivals))
	for i, a := range arrivals {
		tokens[i] = store.Token{Key: a.Key, Owner: lease.Owner, Number: lease.Number}
	}

	followsEarlierCall := lease.tried
	lease.tried = true

	write := func(tx *store.Tx, active activeSeqs) error {
		start = time.Now()
		stored = make([]Result, len(arrivals))

		found, err := q.recordEvents(ctx, tx, arrivals)
		if err != nil {
			return err
		}

		if followsEarlierCall {
			found.leasedBefore, err = q.Renew(ctx, tx, tokens, lease.Duration)
			if err != nil {
				return err
			}
		}

		found.occupied, err = q.findOccupiedOfLeased(ctx, tx, found.resolved)
		if err != nil {
			return err
		}

		rows, err := q.buildRows(ctx, tx, topic, found, arrivals, stored)
		if err != nil || len(rows.messages) == 0 {
			return err
		}

		queue := NameOf(arrivals[0].Consumer, topic)

		lastSeq, err := q.statements.StoreMessages(ctx, tx, queue, *lease, rows.data, rows.messages)
		if err != nil {
			return err
		}

		return q.makeStoredDue(ctx, tx, rows.order, lastSeq, active)
	}

	err = q.writeOrdered(ctx, write)
	if errors.Is(err, errNumbering) {
		err = q.repairNumbering(ctx)
		if err == nil {
			err = q.writeOrdered(ctx, write)
		}
	}

	return stored, start, err
}

// Arrival is a message to be stored.
type Arrival struct {
	store.Event
	OrderingKey store.OrderingKey
	Received    []*message.Message // the event's messages in the batch, Message first; only the worker uses them
	Message     *message.Message
	Lease       bool          // store it leased, if it is new and its ordering key is not occupied
	Unclaimed   bool          // [store.Ledger.Unclaim] has left the event unprocessed; Lease applies as if it were new
	Delay       time.Duration // how long the message waits before it is due
	Refused     error         // why it becomes a dead letter, if it is new
	Mark        string        // precedes Refused in the last error, but not in the history
	DiesInTurn  bool          // if Refused, it waits for its turn in its ordering key before a worker makes it dead
	PoisonCopy  *PoisonCopy   // saved if the message is stored as a dead letter; may be nil

	// Recorded is set by Store, to the fingerprint that the event has on record afterwards.
	Recorded store.Fingerprint
}

// Result is the result of storing one Arrival.
type Result uint8

// The results of storing.
const (
	StoredBefore Result = iota // a duplicate
	StoredDue                  // for any worker, after its delay and in its turn
	StoredLeased               // leased by the caller
	StoredDead                 // a dead letter, because it was refused
	StoredBehind               // not leased, because its ordering key is occupied
)

// Message is the row of a message to be stored. Start and Size locate its encoded [wire.Stored] in the data that
// StoreMessages receives.
type Message struct {
	Key         identity.Key
	OrderingKey store.OrderingKey
	Leased      bool
	Delay       time.Duration
	Refused     string // the last error of a dead letter; "" for any other message
	Start, Size int
}

// findings are the facts about the arrivals that Store's transaction has read from the database.
type findings struct {
	resolved     []Arrival          // the arrivals in their order; some may have adopted their former identities
	fresh        store.Keys         // the events that this transaction has recorded
	known        store.Sightings    // the other events; Matches is set if the message has to be stored again
	leasedBefore store.Keys         // the messages that an earlier call of Store has leased despite its error
	occupied     store.OccupiedKeys // the occupied ordering keys of the arrivals that ask for a lease
}

// recordEvents locks the ordering keys of the arrivals, and records their events in the ledger. It sets the fields
// resolved, fresh and known of its result.
func (q *Queue) recordEvents(ctx context.Context, tx *store.Tx, arrivals []Arrival) (findings, error) {
	var order []store.OrderingKey
	for _, a := range arrivals {
		order = append(order, a.OrderingKey)
	}

	if _, err := q.lockOrderingKeys(ctx, tx, order); err != nil {
		return findings{}, err
	}

	resolved, events, err := q.claimFormerIdentities(ctx, tx, arrivals)
	if err != nil {
		return findings{}, err
	}

	fresh, known, err := q.storeNewEvents(ctx, tx, events)

	return findings{resolved: resolved, fresh: fresh, known: known}, err
}

// storeNewEvents records the new events, and returns their keys. It also looks the other events up, and sets Matches
// for those whose messages have to be stored again; see [OrderedStatements.Unfinished].
func (q *Queue) storeNewEvents(
	ctx context.Context, tx *store.Tx, events []store.Event,
) (fresh store.Keys, unfinished store.Sightings, err error) {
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

	unfinished, err = q.statements.Unfinished(ctx, tx, known)
	if err == nil {
		err = tx.ConfirmRecord(ctx, known[0])
	}

	return fresh, unfinished, err
}

// findOccupiedOfLeased returns the occupied ordering keys of the arrivals that ask for a lease. It needs the keys'
// locks.
func (q *Queue) findOccupiedOfLeased(ctx context.Context, tx *store.Tx, arrivals []Arrival) (store.OccupiedKeys, error) {
	var order []store.OrderingKey

	for _, a := range arrivals {
		if a.Lease && a.OrderingKey != 0 {
			order = append(order, a.OrderingKey)
		}
	}

	if len(order) == 0 {
		return nil, nil
	}

	return tx.FindOccupied(ctx, order)
}

// newRows are the messages that Store has to insert.
type newRows struct {
	messages []Message
	data     []byte              // the encoded messages, concatenated
	order    []store.OrderingKey // the ordering keys of the messages that are not dead letters
}

// buildRows returns the rows for the arrivals that have to be stored, and saves the poison copies of the dead letters
// among them. For each arrival, it also sets results[i] and arrivals[i].Recorded.
func (q *Queue) buildRows(
	ctx context.Context, tx *store.Tx, topic string, found findings, arrivals []Arrival, results []Result,
) (newRows, error) {
	var rows newRows

	order := make(map[store.OrderingKey]bool)

	for i := range arrivals {
		a := found.resolved[i]
		content := wire.Stored{
			Event:      a.Event.Event,
			Topic:      topic,
			Message:    a.Message,
			BrokerData: brokerdata.Encode(a.Message.Context()),
		}

		arrivals[i].Recorded = recordedFingerprint(a.Event, found.fresh, found.known)

		p := found.place(a)
		results[i] = p.result

		if p.writesNothing {
			continue
		}

		m := Message{Key: a.Key, OrderingKey: a.OrderingKey, Leased: p.result == StoredLeased, Delay: a.Delay}
		if p.dropsOrderingKey {
			m.OrderingKey = 0
		}

		if p.refusalKind != "" {
			content.History = []wire.Record{FailureRecord(p.refusalKind, a.Refused)}
		}

		if p.result == StoredDead {
			m.Refused = identity.LastError(errors.New(a.Mark + identity.LastError(a.Refused)))

			if err := q.savePoisonCopy(ctx, tx, a.Key, a.PoisonCopy); err != nil {
				return newRows{}, err
			}
		} else if m.OrderingKey != 0 {
			order[m.OrderingKey] = true
		}

		m.Start = len(rows.data)
		rows.data = wire.AppendStored(rows.data, content)
		m.Size = len(rows.data) - m.Start
		rows.messages = append(rows.messages, m)
	}

	rows.order = slices.Collect(maps.Keys(order))

	return rows, nil
}

// placement says what Store does with one arrival.
type placement struct {
	result           Result
	writesNothing    bool      // the message is already stored, or is not needed
	dropsOrderingKey bool      // the message is stored without its ordering key
	refusalKind      wire.Kind // the kind under which the message's history records Arrival.Refused; "" for no record
}

// place decides what becomes of an arrival. The first case that applies wins.
func (f findings) place(a Arrival) placement {
	isNew := f.fresh[a.Key]
	isUnfinished := f.known[a.Key].Matches
	leasable := a.Lease && (isNew || (a.Unclaimed && isUnfinished))

	switch {
	case f.leasedBefore[a.Key]:
		return placement{result: StoredLeased, writesNothing: true}
	case leasable && !f.occupied[a.OrderingKey]:
		return placement{result: StoredLeased}
	case (leasable || isNew) && a.Refused != nil && a.DiesInTurn:
		// The worker that fetches the message finds the refusal in its history, and makes it a dead letter.
		return placement{result: StoredDue, refusalKind: wire.Refused}
	case isNew && a.Refused != nil:
		return placement{result: StoredDead, refusalKind: wire.Dead}
	case leasable: // its ordering key is occupied
		return placement{result: StoredBehind}
	case isUnfinished && f.occupied[a.OrderingKey]:
		// The event has had its turn, so its outputs need not wait for later messages.
		return placement{result: StoredDue, dropsOrderingKey: true}
	case isNew, isUnfinished:
		return placement{result: StoredDue}
	default: // a duplicate
		return placement{result: StoredBefore, writesNothing: true}
	}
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

// makeStoredDue calls makeNextDue for the ordering keys of messages that were just stored. It returns errNumbering if
// an older message of these keys has a higher seq than lastSeq, which is the result of StoreMessages. lastSeq is 0 if
// the engine needs no such check.
func (q *Queue) makeStoredDue(
	ctx context.Context, tx *store.Tx, order []store.OrderingKey, lastSeq int64, active activeSeqs,
) error {
	if len(order) == 0 || lastSeq == 0 {
		return q.makeNextDue(ctx, tx, order, active)
	}

	if slices.Max(q.bounds.of(order)) > lastSeq {
		return errNumbering
	}

	if err := q.makeNextDue(ctx, tx, order, active); err != nil {
		return err
	}

	for _, seq := range active {
		if seq > lastSeq {
			return errNumbering
		}
	}

	return nil
}

// errNumbering means that new messages have lower seqs than older messages. An upgrade by logical replication does not
// copy the state of sequences, and TRUNCATE may reset it.
var errNumbering = errors.New("the sequence of stored messages was reset")

// repairNumbering removes the cause of errNumbering, and forgets the bounds that come from the old numbering.
func (q *Queue) repairNumbering(ctx context.Context) error {
	q.bounds.reset()

	return q.db.Write(ctx, func(tx *store.Tx) error { return q.statements.RepairNumbering(ctx, tx) })
}
