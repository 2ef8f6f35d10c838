package prefetch

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// Delivery is one message as a broker delivered it.
type Delivery struct {
	BrokerMessage

	// Context provides the values of the message's context. It must not end before the message does.
	Context context.Context
	// Key is the ordering key, unless there is a WithOrderingKey.
	Key string
	// Next is the offset after this message, for [SourceOptions].Mark.
	Next int64
	// Redelivered and ID recognise a message that comes again after it was given back. If a broker has no ids, ID is 0,
	// and the next redelivered message with the same key counts as the awaited message.
	Redelivered bool
	ID          uint64
	// Retain decides on a nacked message with an ordering key. If it returns true, the message is dispatched again
	// from memory instead of being given back to the broker. A message that was given back once, and whose key has
	// waited for its redelivery, is always given back.
	// It is called with the subscription locked, and must not block. It may be nil.
	Retain func() bool
}

// BrokerMessage is a message as the client of its broker has it. Ack, Nack or Return tells the broker the outcome,
// once. These methods may block.
type BrokerMessage interface {
	// Unmarshal is called each time that the message is dispatched.
	Unmarshal() (*message.Message, error)
	// Ack is called when the handler has acked.
	Ack()
	// Nack is called when the handler has nacked, after the pause or at the end of the source. It is not called if
	// the message is dispatched again from memory ([Options].Resend, [Delivery].Retain). It returns how soon the broker
	// will deliver the message again, or [NoRedelivery].
	Nack() time.Duration
	// Return is called for a message that was neither acked nor nacked before its source ended.
	Return()
	// Fields identifies the message in log lines.
	Fields() watermill.LogFields
}

// NoRedelivery is what [BrokerMessage].Nack returns if the message will not come again.
const NoRedelivery time.Duration = -1
