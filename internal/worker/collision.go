package worker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/report"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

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
