package worker

import (
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/relay"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// newPoisonCopy returns the copy of a dead letter for the poison topic, or nil if there is none to save.
func (s *subscription) newPoisonCopy(dead store.Event, msg *message.Message, cause error) *queue.PoisonCopy {
	if s.settings.PoisonPublisher == nil {
		return nil
	}

	outputs := wire.Outputs{Kept: []wire.Publication{{
		Publisher: s.settings.PoisonPublisher.Name(),
		Topic:     s.settings.PoisonTopic,
		Messages:  []*message.Message{s.markPoisoned(dead.Key, msg, cause)},
	}}}
	relay.Stamp(&outputs)

	row := relay.Row(outputs)
	if s.sizeLimit.bytes > 0 && len(row.Encoded) > s.sizeLimit.bytes { // the dead letter's transaction would fail for ever
		err := fmt.Errorf("%d bytes exceed the server's %s", len(row.Encoded), s.sizeLimit.setting)
		advice.OversizePoisonCopy.Log(s.host.Logger, err, dead.LogFields())

		return nil
	}

	event := identity.PoisonCopyOf(dead.Event, dead.Key, time.Now())

	return &queue.PoisonCopy{
		Event:   store.Event{Event: event, Key: identity.KeyOf(event), ShardKey: dead.ShardKey},
		Outputs: row,
	}
}

// markPoisoned returns a copy of msg with the metadata that Watermill's PoisonQueue adds.
func (s *subscription) markPoisoned(key identity.Key, msg *message.Message, cause error) *message.Message {
	poisoned := msg.Copy()
	poisoned.Metadata.Set(routed.PoisonReasonKey, identity.LastError(cause))
	poisoned.Metadata.Set(routed.PoisonTopicKey, s.topic)
	poisoned.Metadata.Set(routed.PoisonHandlerKey, s.consumer)
	poisoned.Metadata.Set(routed.PoisonSubscriberKey, s.brokerName)

	if identity.IDOf(msg.Metadata, msg.UUID) == "" { // the next inbox needs an id, which must be the same in each copy
		poisoned.UUID = uuid.NewSHA1(uuid.Nil, key[:]).String()
	}

	return poisoned
}

// publishPoisonCopy publishes a copy in the background, if the copy was saved. After a failure or a crash, Inbox.Run
// publishes it. c may be nil.
func (s *subscription) publishPoisonCopy(c *queue.PoisonCopy) {
	if c == nil || !c.Saved {
		return
	}

	done := make(chan struct{})

	go func() {
		defer close(done)

		outputs, err := wire.DecodeOutputs(c.Outputs.Encoded)
		if err == nil {
			_, err = s.host.Processor.Relay.Publish(s.life.receiving, relay.Delivery{Event: c.Event, Outputs: outputs})
		}

		if err != nil && !s.life.isEnding() {
			advice.ResendFailed.Log(s.host.Logger, err, c.Event.LogFields())
		}
	}()

	s.poisoning.Go(func() {
		select {
		case <-done:
		case <-s.life.messages.Done(): // the subscription must be able to end while a publisher hangs
		}
	})
}
