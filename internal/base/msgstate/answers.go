package msgstate

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// IsAcked reports whether a message has been acked.
func IsAcked(msg *message.Message) bool { return isClosed(msg.Acked()) }

// IsNacked reports whether a message has been nacked.
func IsNacked(msg *message.Message) bool { return isClosed(msg.Nacked()) }

// Answer follows a message's ack or nack without keeping the message in memory. The zero value counts as an ack. A
// message that does not come from message.NewMessage has no channels to follow, so its answer is the zero value.
type Answer struct{ acked, nacked <-chan struct{} }

// AnswerOf returns the answer of a message.
func AnswerOf(msg *message.Message) Answer { return Answer{msg.Acked(), msg.Nacked()} }

// IsGiven reports whether the message has been acked or nacked.
func (a Answer) IsGiven() bool { return a.acked == nil || isClosed(a.acked) || isClosed(a.nacked) }

// IsAck reports whether the message has been acked. It is false for the zero value.
func (a Answer) IsAck() bool { return isClosed(a.acked) }

// IsNack reports whether the message has been nacked.
func (a Answer) IsNack() bool { return isClosed(a.nacked) }

// Await waits for the answer. It returns false after a nack, or when ctx ends.
func (a Answer) Await(ctx context.Context) (acked bool) {
	if a.acked == nil {
		return true
	}

	select {
	case <-a.acked:
		return true
	case <-a.nacked:
	case <-ctx.Done():
	}

	return false
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
