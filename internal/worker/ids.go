package worker

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/brokerdata"
	"github.com/watermill-inbox/inbox/internal/core/report"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// ackStored acks the messages of an event that has been stored, now or earlier.
func (s *subscription) ackStored(a queue.Arrival) {
	for i, msg := range a.Received {
		if i > 0 {
			a.Fingerprint = store.FingerprintOf(msg.Payload)
		}

		s.ack(msg, a.Event, a.Fingerprint.Differs(a.Recorded))
	}
}

// ackUnstored acks the broker's message of a delivery that was dispatched without being stored first.
func (s *subscription) ackUnstored(d *delivery) { s.ack(d.arrived, d.Event, d.State().Collides) }

// ack acks a broker's message. If its event is on record with another payload, ack first reports the collision, and
// nacks a message that should be kept and cannot be stored.
func (s *subscription) ack(msg *message.Message, ev store.Event, collides bool) {
	if collides {
		s.host.Hooks.Collision(msg.Context(), ev.Event)
	}

	if collides && s.settings.KeepCollisions {
		s.answer(msg, s.keepCollision(msg, ev))
	} else {
		msg.Ack()
	}
}

// keepCollision stores a message that has the id of a recorded event, but another payload, as a dead letter. The dead
// letter's id depends on the payload, so that redeliveries of the message are duplicates. The id decides the key: do
// not change its form. The dead letter gets no poison copy, which would announce the first event as failed.
func (s *subscription) keepCollision(msg *message.Message, ev store.Event) error {
	if err := s.sizeLimit.check(msg); err != nil {
		return err
	}

	hash := sha256.Sum256(msg.Payload)
	letter := store.Event{Event: ev.Event, ShardKey: ev.ShardKey}
	letter.ID += "#" + hex.EncodeToString(hash[:8])
	letter.Key = identity.KeyOf(letter.Event)

	if err := s.addDeadLetter(queue.Arrival{Event: letter, Message: msg, Refused: report.ErrCollision}); err != nil {
		return err
	}

	return s.linkCollision(ev, letter.Key)
}

// linkCollision lets an erasure of the event find its dead letter; see [store.Link]. The link is written after the dead
// letter, because a concurrent erasure would delete a link that leads nowhere yet. After a crash between the two
// writes, the redelivery writes the link.
func (s *subscription) linkCollision(ev store.Event, letter identity.Key) error {
	db := s.host.DB

	keys := []store.ShardKey{ev.ShardKey}

	return onShard(s.life.receiving, s.life.messages, db, keys, func(ctx context.Context, _ *store.DB) error {
		err := db.Within(ctx, store.Limits{ShardKey: ev.ShardKey}, func(tx *store.Tx) error {
			return tx.KeepLink(ctx, ev.Key, store.Link{To: letter, Relation: store.Collision})
		})
		if db.Engine.ClassifyError(err) == store.Forbidden { // only warn: a redelivery would lack the privilege too
			s.host.Advice.WarnAlways(advice.UnlinkedCollision, err, ev.LogFields())

			return nil
		}

		return err
	})
}

// addDeadLetter stores a refused arrival as a dead letter, and reports the dead letter unless its event was on record.
func (s *subscription) addDeadLetter(a queue.Arrival) error {
	isNew, err := s.storeDead(a)
	if isNew {
		s.reportDead(a)
	}

	return err
}

// storeDead stores a refused arrival as a dead letter, and reports whether its event was new.
func (s *subscription) storeDead(a queue.Arrival) (isNew bool, err error) {
	keys := []store.ShardKey{a.ShardKey}
	err = onShard(s.life.receiving, s.life.messages, s.host.DB, keys, func(ctx context.Context, shard *store.DB) error {
		stored, _, err := queue.For(shard).Store(ctx, s.topic, &queue.Lease{}, []queue.Arrival{a})
		isNew = err == nil && stored[0] == queue.StoredDead

		return err
	})

	return isNew, err
}

// hasGeneratedID reports whether the subscriber made up the event's id, for a message that had none. Such an id is a
// ULID, and so contains a time. A producer's id that contains a time also sets ev.Time, but a generated id does not.
func hasGeneratedID(ev identity.Event) bool {
	if !ev.Time.IsZero() {
		return false
	}

	_, timed := identity.TimeOf(ev.ID)

	return timed
}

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

	// Prefer the stored ordering key: identify cannot find a key that came from the broker's subscriber again.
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

	return onShard(s.life.receiving, s.life.messages, s.host.DB, keys, func(ctx context.Context, shard *store.DB) error {
		_, err := operator.For(shard).RequeueAll(ctx, []identity.Key{a.Key})

		return err
	})
}
