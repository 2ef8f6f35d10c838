package worker

import (
	"cmp"
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/brokerdata"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// A message that arrives without an id is stored as a dead letter under a generated id. An operator may requeue it
// after the service has learned to find its id. Under the generated id, other copies of the event would not be
// recognised as duplicates. So each fetch calls storeUnderRealID, which stores such a message again under its real id.

// storeUnderRealID replaces a requeued dead letter whose real id can now be found, so that its copies are deduplicated.
// It reports whether it has completed the delivery. After a crash between storing and completing, the next attempt
// stores a duplicate, which is skipped.
func (s *subscription) storeUnderRealID(d *delivery) bool {
	if !hasGeneratedID(d.Event.Event) || d.claim().Unpublished {
		return false
	}

	msg := copyOf(d.Message)
	msg.SetContext(brokerdata.Restore(context.Background(), d.row.content.BrokerData))

	a := s.identify(msg)
	if errors.Is(a.Refused, store.ErrNoShardKey) {
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Rejected}, a.Refused)

		return true
	}

	stillUnidentified := hasGeneratedID(a.Event.Event) && a.ShardKey == d.Event.ShardKey
	if stillUnidentified || a.Key == d.Event.Key {
		return false
	}

	// Prefer the stored ordering key. If the key came from the broker's subscriber, identify can no longer find it.
	if a.ShardKey == d.Event.ShardKey {
		a.OrderingKey = cmp.Or(d.row.orderingKey, a.OrderingKey)
	}

	if err := s.storeReplacement(d, a); err != nil {
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Postponed, Delay: s.settings.InitialBackoff}, err)
	} else {
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Done}, nil)
	}

	return true
}

// hasGeneratedID reports whether the subscriber made up the event's id, for a message that had none. Such an id is a
// ULID, and so contains a time. A producer's id may contain a time too, but then ev.Time is set, which it never is for
// a generated id.
func hasGeneratedID(ev identity.Event) bool {
	if !ev.Time.IsZero() {
		return false
	}

	_, timed := identity.TimeOf(ev.ID)

	return timed
}

var errReidentified = errors.New("inbox: the message arrived without an event id")

// storeReplacement stores a, which is the message of d under its real id, and links the two events.
func (s *subscription) storeReplacement(d *delivery, a queue.Arrival) error {
	keys := []store.ShardKey{a.ShardKey}

	err := onShard(s.life.receiving, s.life.messages, s.host.DB, keys, func(ctx context.Context, _ *store.DB) error {
		return s.host.DB.LinkEvents(ctx, d.Event, a.Event)
	})
	if err != nil {
		return err
	}

	mustGoFirst := d.claim().Ordered && a.Refused == nil
	if !mustGoFirst {
		a.Received = []*message.Message{a.Message}
		lease := s.newLease()

		return s.store(&lease, []queue.Arrival{a})
	}

	// The replacement must go before the messages that wait behind this delivery. Only a requeued dead letter goes to
	// the front of its ordering key, so store the replacement as a dead letter and requeue it.
	a.Refused = errReidentified
	a.DiesInTurn = false
	if _, err := s.storeDead(a); err != nil {
		return err
	}

	requeue := func(ctx context.Context, shard *store.DB) error {
		_, _, err := operator.For(shard).RequeueAll(ctx, []identity.Key{a.Key})

		return err
	}

	return onShard(s.life.receiving, s.life.messages, s.host.DB, keys, requeue)
}
