package worker

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/outage"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// A direct message has come from the broker to the handler without passing through the table. storeOnFailure stores it
// after its attempt has failed. Reserve stores it before its attempt has ended: for a redelivery, and for inbox.Once
// without a transaction. Both call storeLeased, which stores the message as if it had been fetched for this attempt.
// The outcome is then written like that of any leased message.

// storeOnFailure stores a message whose first attempt has failed, records the outcome of that attempt, and answers the
// broker. It does not wait for the database any longer than until.
func (s *subscription) storeOnFailure(c completion, until time.Time) {
	d := c.delivery

	var rejected error
	if c.Outcome == queue.Rejected {
		rejected = cmp.Or(c.err, errNacked)
	}

	stored, err := s.storeLeased(d, until, rejected)

	switch {
	case err != nil:
		s.answer(d.arrived, err)

		return
	case stored == queue.StoredLeased:
		s.completeInTurn(c)
	case stored == queue.StoredBefore:
		s.host.Hooks.Duplicate(d.ctx, d.Event.Event)
	}

	// Only a leased message needs a completion. After any other result, a fetch finds whatever remains to be done.
	s.ackUnstored(d)
}

var errPredecessorFailed = errors.New("an earlier message of the ordering key has failed")

// Reserve stores a message that came straight from the broker before its attempt ends, so that a lease excludes other
// copies of the event and a crash counts as an attempt. It returns true if the handler must not run: the event is
// already on record, or the message was stored behind others of its ordering key. It does nothing if a lease or a
// transaction already covers the event, or if the message is too large to store.
func (d *delivery) Reserve() (duplicate bool, err error) {
	err = d.StoreEarly(func() error {
		storable := d.sub.sizeLimit.check(d.arrived) == nil
		if !storable {
			return nil
		}

		// Wait for the previous message of the ordering key. If that message fails, this message has to return to the
		// broker with it, which is impossible once this message is stored.
		hasTurn := ordering.FromContext(d.ctx).AwaitTurn()
		if !hasTurn {
			d.Skip()

			return errPredecessorFailed
		}

		stored, err := d.sub.storeLeased(d, time.Now().Add(outage.LongestHold), nil)
		if err != nil {
			return err
		}

		d.storedBehind.Store(stored == queue.StoredBehind)

		duplicate = stored != queue.StoredLeased
		if !duplicate {
			d.sub.leases.track(d)
		}

		return nil
	})

	return duplicate, err
}

// SkipDuplicate finishes a delivery for which Reserve has found the event on record, or its ordering key occupied.
func (d *delivery) SkipDuplicate() {
	d.Skip()

	if !d.storedBehind.Load() {
		d.sub.host.Hooks.Duplicate(d.ctx, d.Event.Event)
	}
}

// storeLeased stores the broker's message as leased for its first attempt, and gives that lease to the delivery. It
// does not wait for the database any longer than until.
//
// If the message's ordering key is occupied (see [store.OccupiedKeys]), the message is stored without a lease. If
// rejected is set, such a message becomes a dead letter in its turn, without another attempt.
func (s *subscription) storeLeased(d *delivery, until time.Time, rejected error) (queue.Result, error) {
	if err := s.sizeLimit.check(d.arrived); err != nil {
		return 0, err
	}

	parent := d.arrived.Context()
	if s.forgets() { // no redelivery would follow
		parent = context.WithoutCancel(parent)
	}

	waiting, cancel := context.WithDeadline(parent, until)
	defer cancel()

	stop := context.AfterFunc(s.life.receiving, cancel)
	defer stop()

	var (
		lease    = s.newLease()
		arrivals = []queue.Arrival{{
			Event:       d.Event,
			OrderingKey: d.row.orderingKey,
			Message:     d.arrived,
			Lease:       true,
			Unclaimed:   d.State().Partial != nil,
			Refused:     rejected,
			DiesInTurn:  true,
		}}
		stored []queue.Result
		start  time.Time
	)

	err := s.retryWhileLocked(waiting, func() error {
		write := func(ctx context.Context, shard *store.DB) (err error) {
			stored, start, err = queue.For(shard).Store(ctx, s.topic, &lease, arrivals)

			return err
		}

		return onShard(waiting, s.life.messages, s.host.DB, shardKeysOf(arrivals, eventOfArrival), write)
	})
	if err != nil {
		return 0, err
	}

	claim := d.claim()

	switch stored[0] {
	case queue.StoredLeased:
		claim = d.adoptLease(lease, start)
	case queue.StoredDue: // the event is processed, and its outputs are to be published
		s.backlogs.wakeAll()
	}

	collides := d.Event.Fingerprint.Collides(d.arrived, arrivals[0].Recorded)

	return stored[0], d.NoteStored(claim, collides)
}

// maxQueuedSize is the size of the largest direct message that may wait for its completion after its ack.
const maxQueuedSize = 64 << 10

// adoptLease gives a direct delivery the lease under which its message has just been stored, and returns the attempt's
// new claim. The lease began at start or later.
func (d *delivery) adoptLease(lease queue.Lease, start time.Time) attempt.Claim {
	ordered := d.row.orderingKey != 0

	d.extendLease(start)

	if ordered || wire.Size(d.arrived) > maxQueuedSize { // see completeInTurn
		d.forgotten = make(chan struct{})
	}

	if ordered { // the next message of the key has to wait until this message is completed
		ticketOf(d.arrived).KeepNext()
	}

	return attempt.Claim{
		Kind:    attempt.Leased,
		Token:   store.Token{Key: d.Event.Key, Owner: lease.Owner, Number: lease.Number},
		Ordered: ordered,
	}
}
