package worker

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// ackStored acks the messages of an event that has been stored, now or earlier.
func (s *subscription) ackStored(a queue.Arrival) {
	for i, msg := range a.Received {
		if i > 0 { // a.Fingerprint is that of the first message
			a.Fingerprint = store.FingerprintOfMessage(msg)
		}

		s.ack(msg, a.Event, a.Fingerprint.Collides(msg, a.Recorded))
	}
}

// ackUnstored acks the broker's message of a delivery that was dispatched without being stored first.
func (s *subscription) ackUnstored(d *delivery) { s.ack(d.arrived, d.Event, d.State().Collides) }

// ack acks a broker's message. collides says that its event is on record with another payload. ack then reports the
// collision first, and stores the message as a dead letter. If that fails, it nacks.
func (s *subscription) ack(msg *message.Message, ev store.Event, collides bool) {
	if collides {
		s.host.Hooks.Collision(msg.Context(), ev.Event)
		s.answer(msg, s.keepCollision(msg, ev))
	} else {
		msg.Ack()
	}
}

// answer acks a message to the broker. If the message could not be stored, answer nacks it after a pause instead.
func (s *subscription) answer(arrived *message.Message, failed error) {
	if failed == nil {
		arrived.Ack()

		return
	}

	brokerTookItBack := errors.Is(failed, context.Cause(arrived.Context()))
	if !brokerTookItBack {
		advice.UnstoredMessage.Log(s.host.Logger, failed, s.fields().Add(watermill.LogFields{
			"message_uuid": identity.Printable(arrived.UUID),
		}))
	}

	pause := s.noteUnstorable(arrived, failed)
	s.keepInBroker(arrived, pause)
	arrived.Nack()
}

// keepInBroker waits before the broker gets an answer. It returns false early if the broker or the subscription wants
// the message back.
func (s *subscription) keepInBroker(arrived *message.Message, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-arrived.Context().Done():
	case <-s.life.receiving.Done():
	}

	return false
}

// Pauses before nacking messages, because many brokers deliver a nacked message again at once.
const (
	nackPause    = 100 * time.Millisecond
	maxNackPause = 5 * time.Second
)
