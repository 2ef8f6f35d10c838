package worker

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// letter keeps a message under an id of its own: a duplicate with another payload, or a refused event. It gets no
// poison copy, which would announce the event as failed.
type letter struct {
	event   store.Event
	arrival queue.Arrival
	topic   string
	queue   identity.Key
	former  *identity.Key // the key under which an old process may have stored the same collision; see newCollisionLetter

	isOtherEvent bool // the user has said so with Settings.KeepCollisions, so the letter is an ordinary dead letter
}

// hasLetters names the step of an event that has got a letter since its last erasure. Like a link, it is not shown.
const hasLetters = store.LinkPrefix + "its collision letters"

// newLetter gives the letter the last error why.
func newLetter(topic string, msg *message.Message, ev store.Event, why error) letter {
	return letter{
		event:   ev,
		arrival: queue.Arrival{Event: letterOf(ev, msg), Message: withoutCredentials(msg), Refused: why},
		topic:   topic,
		queue:   queue.NameOf(ev.Consumer, topic),
	}
}

// letterOf returns the identity of a message's letter.
func letterOf(ev store.Event, msg *message.Message) store.Event {
	own := store.Event{Event: ev.Event, ShardKey: ev.ShardKey}
	own.ID = operator.LetterID(ev.ID, msg.Payload)
	own.Key = identity.KeyOf(own.Event)

	return own
}

// credentials are the headers in which HTTP and gRPC carry a caller's secrets, and the copies that gateways make of
// them. Only whole names match, because a header such as payment_authorization may hold a tenant or an event's id.
// docs/security.md has the same list.
var credentials = []string{
	"authorization", "proxy-authorization", "cookie", "x-api-key", "x-auth-token",
	"x-forwarded-authorization", "grpcgateway-authorization", "grpcgateway-cookie",
}

// withoutCredentials returns a copy for a letter, which stays until an operator decides.
func withoutCredentials(msg *message.Message) *message.Message {
	copied := msg.CopyWithContext()

	maps.DeleteFunc(copied.Metadata, func(name, _ string) bool {
		return slices.Contains(credentials, strings.ToLower(name))
	})

	return copied
}

// storeLetter stores the letter together with a link, by which an erasure of the event finds it; see [store.Link].
// It reports whether the letter is new.
func (h Host) storeLetter(waiting, working context.Context, l letter) (isNew bool, err error) {
	keys := []store.ShardKey{l.event.ShardKey}

	err = onShard(waiting, working, h.DB, keys, func(ctx context.Context, shard *store.DB) (err error) {
		var linkErr error

		isNew, err = queue.For(shard).StoreLetter(ctx, l.queue, l.topic, l.event, l.arrival, func(tx *store.Tx) (bool, error) {
			if isWanted, err := l.check(ctx, shard, tx); err != nil || !isWanted {
				return false, err
			}

			linkErr = l.link(ctx, shard, tx)
			if linkErr == nil && !l.isOtherEvent {
				linkErr = shard.Ledger.KeepStep(ctx, tx, l.event.Key, hasLetters, []byte{1})
			}

			return true, linkErr
		})
		if shard.Engine.ClassifyError(linkErr) != store.Forbidden {
			return err
		}

		// A redelivery would lack the privilege too, so store the letter without its link.
		h.Advice.WarnAlways(advice.UnlinkedCollision, linkErr, l.event.LogFields())

		isNew, err = queue.For(shard).StoreLetter(ctx, l.queue, l.topic, l.event, l.arrival, func(tx *store.Tx) (bool, error) {
			return l.check(ctx, shard, tx)
		})

		return err
	})

	return isNew, err
}

// link links the event to its letter. If only an old process has recorded the event, an erasure names the record under
// the former identity, so that record gets a link too.
func (l letter) link(ctx context.Context, shard *store.DB, tx *store.Tx) error {
	toLetter := store.Link{To: l.arrival.Key, Relation: store.Letter}
	if err := tx.KeepLinkOf(ctx, l.event, toLetter); err != nil || l.event.Former == nil {
		return err
	}

	former, err := shard.Ledger.Record(ctx, tx, l.event.Former.Key, store.WithoutOutputs)
	if err != nil || !former.Known {
		return err
	}

	// A placeholder may belong to another event with the same former identity.
	if _, isPlaceholder, err := tx.PlaceholderOf(ctx, l.event.Former.Key); err != nil || isPlaceholder {
		return err
	}

	return tx.KeepLinkOf(ctx, *l.event.Former, toLetter)
}

// check reports whether the letter is to be stored. The resend of an erased event is not, because it would bring the
// erased data back. Nor is a message that has collided under its former identity, because both letters could run. The
// error says if the message is too large.
func (l letter) check(ctx context.Context, shard *store.DB, tx *store.Tx) (isWanted bool, err error) {
	if l.former != nil {
		if former, err := shard.Ledger.Record(ctx, tx, *l.former, store.WithoutOutputs); err != nil || former.Known {
			return false, err
		}
	}

	if l.isOtherEvent {
		return true, nil
	}

	// IsErased reads a link for each letter of the event. An erasure deletes the mark, so only the first letter asks.
	mark, err := shard.Ledger.Step(ctx, tx, l.event.Key, hasLetters)
	if err != nil {
		return false, err
	}

	if mark == nil || l.event.Former != nil { // the erasure of a former identity leaves the mark
		if isErased, err := operator.For(shard).IsErased(ctx, tx, l.event); err != nil || isErased {
			return false, err
		}
	}

	var limit sizeLimit

	limit.bytes, limit.setting, err = queue.For(shard).MaxMessageSize(ctx, tx)
	if err != nil {
		return false, err
	}

	return true, limit.check(l.arrival.Message)
}
