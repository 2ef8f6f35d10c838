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
// the same consumer. The leases last at least lease.Duration from start on. After an error, call Store again with the
// same lease: it then finds the messages that the earlier call has leased.
func (q *Queue) Store(
	ctx context.Context, topic string, lease *Lease, arrivals []Arrival,
) (stored []Result, start time.Time, err error) {
	tokens := make([]store.Token, len(arrivals))
	for i, a := range arrivals {
		tokens[i] = store.Token{Key: a.Key, Owner: lease.Owner, Number: lease.Number}
	}

	again := lease.tried
	lease.tried = true

	write := func(tx *store.Tx, active activeSeqs) error {
		start = time.Now()
		stored = make([]Result, len(arrivals))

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

		var leased store.Keys // the messages that an earlier call has leased despite its error
		if again {
			leased, err = q.Renew(ctx, tx, tokens, lease.Duration)
			if err != nil {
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
			content := wire.Stored{
				Event:      a.Event.Event,
				Topic:      topic,
				Message:    a.Message,
				BrokerData: brokerdata.Encode(a.Message.Context()),
			}

			arrivals[i].Recorded = recordedFingerprint(a.Event, fresh, known)

			isNew := fresh[a.Key]
			isUnfinished := known[a.Key].Matches
			leasable := a.Lease && (isNew || (a.Unclaimed && isUnfinished))

			switch {
			case leased[a.Key]:
				stored[i] = StoredLeased

				continue
			case leasable && !held[a.OrderingKey]:
				stored[i] = StoredLeased
				m.Leased = true
			case (leasable || isNew) && a.Refused != nil && a.DiesInTurn:
				stored[i] = StoredDue
				content.History = []wire.Record{FailureRecord(wire.Refused, a.Refused)}
			case isNew && a.Refused != nil:
				stored[i] = StoredDead
				m.Refused = identity.LastError(a.Refused)
				content.History = []wire.Record{FailureRecord(wire.Dead, a.Refused)}

				if err := q.savePoisonCopy(ctx, tx, a.Key, a.PoisonCopy); err != nil {
					return err
				}
			case leasable:
				stored[i] = StoredBehind
			case isUnfinished && held[a.OrderingKey]:
				// The event has had its turn, so its outputs need not wait for later messages.
				stored[i] = StoredDue
				m.OrderingKey = 0
			case isNew, isUnfinished:
				stored[i] = StoredDue
			default: // a duplicate, whose result stays StoredBefore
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

	err = q.writeOrdered(ctx, write)
	if errors.Is(err, errNumbering) {
		q.bounds.reset()

		err = q.db.Write(ctx, func(tx *store.Tx) error { return q.statements.RepairNumbering(ctx, tx) })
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
	Lease       bool          // store it leased, if it is new and its ordering key is not held
	Unclaimed   bool          // [store.Ledger.Unclaim] has left it unprocessed; Lease applies as if it were new
	Delay       time.Duration // how long the message waits before it is due
	Refused     error         // why it becomes a dead letter, if it is new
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
	StoredDue                  // due for any worker
	StoredLeased               // leased by the caller
	StoredDead                 // a dead letter, because it was refused
	StoredBehind               // not leased, because its ordering key is held
)

// Message is the row of a message to be stored. Start and Size locate its encoded [wire.Stored] in the data that
// StoreMessages receives.
type Message struct {
	Key         identity.Key
	OrderingKey store.OrderingKey
	Leased      bool
	Delay       time.Duration
	Refused     string
	Start, Size int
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

// findHeldOfLeased returns the held ordering keys of the arrivals that ask for a lease. It needs the keys' locks.
func (q *Queue) findHeldOfLeased(ctx context.Context, tx *store.Tx, arrivals []Arrival) (store.HeldKeys, error) {
	var order []store.OrderingKey

	for _, a := range arrivals {
		if a.Lease && a.OrderingKey != 0 {
			order = append(order, a.OrderingKey)
		}
	}

	if len(order) == 0 {
		return nil, nil
	}

	return tx.FindHeld(ctx, order)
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

// makeStoredDue calls makeNextDue for the ordering keys of messages that were just stored, and also detects
// errNumbering. last is the seq of the last of these messages, or 0 if the engine needs no such check.
func (q *Queue) makeStoredDue(
	ctx context.Context, tx *store.Tx, order []store.OrderingKey, last int64, active activeSeqs,
) error {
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

// errNumbering means that new messages have lower seqs than older messages. An upgrade by logical replication does not
// copy the state of sequences, and TRUNCATE may reset it.
var errNumbering = errors.New("the sequence of stored messages was reset")
