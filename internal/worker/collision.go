package worker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// ErrCollision describes a duplicate whose payload differs from the first delivery's.
var ErrCollision = errors.New("inbox: an event with the same id and another payload is on record")

// ackStored acks the messages of an event that has been stored, now or earlier.
func (s *subscription) ackStored(a queue.Arrival) {
	for i, msg := range a.Received {
		if i > 0 {
			a.Fingerprint = store.FingerprintOf(msg.Payload)
		}

		if a.Fingerprint.Differs(a.Recorded) {
			s.answerCollision(msg, a.Event)
		} else {
			msg.Ack()
		}
	}
}

// ackUnstored acks the broker's message of a delivery that was dispatched without being stored first.
func (s *subscription) ackUnstored(d *delivery) {
	if d.State().Collides {
		s.answerCollision(d.arrived, d.Event)
	} else {
		d.arrived.Ack()
	}
}

// answerCollision reports a collision, and acks its message unless the message should be kept and cannot be stored.
func (s *subscription) answerCollision(msg *message.Message, ev store.Event) {
	s.host.Hooks.Collision(msg.Context(), ev.Event)

	if s.settings.KeepCollisions {
		s.answer(msg, s.keepCollision(msg, ev))
	} else {
		msg.Ack()
	}
}

// keepCollision stores a dead letter whose id depends on the payload, so that its redeliveries are duplicates. The id decides
// the key: do not change its form.
func (s *subscription) keepCollision(msg *message.Message, ev store.Event) error {
	if err := s.sizeLimit.check(msg); err != nil {
		return err
	}

	hash := sha256.Sum256(msg.Payload)
	ev.ID += "#" + hex.EncodeToString(hash[:8])
	a := queue.Arrival{Event: store.Event{Event: ev.Event, Key: identity.KeyOf(ev.Event), ShardKey: ev.ShardKey}, Message: msg, Refused: ErrCollision}

	isNew, err := s.storeDead(a)
	if isNew {
		s.tellDead(a)
	}

	return err
}

// storeDead stores a refused arrival as a dead letter, and reports whether its event was new.
func (s *subscription) storeDead(a queue.Arrival) (isNew bool, err error) {
	err = hold(s.life.receiving, s.life.messages, s.host.DB, []store.ShardKey{a.ShardKey}, func(ctx context.Context, shard *store.DB) error {
		stored, _, err := queue.For(shard).Store(ctx, s.topic, &queue.Lease{}, []queue.Arrival{a})
		isNew = err == nil && stored[0] == queue.StoredDead

		return err
	})

	return isNew, err
}
