package running

import (
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Sink is a [Recorder] that takes messages as a broker does: one at a time, and as copies without their context. So a call can
// fail after its first messages have arrived. Recorder.Calls counts the messages that Check has let pass.
type Sink struct {
	Recorder

	// Check gets each message with its context, and may reject or delay it. Set it before the first call.
	Check func(topic string, msg *message.Message) error
}

// Publish keeps a copy of each message, until a message is rejected.
func (s *Sink) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		if s.Check != nil {
			if err := s.Check(topic, msg); err != nil {
				return err
			}
		}

		if err := s.Recorder.Publish(topic, msg.Copy()); err != nil {
			return err
		}
	}

	return nil
}

// Distinct counts the messages of a topic as a receiver with an inbox does.
func (s *Sink) Distinct(topic string) int {
	uuids := UUIDs(s.On(topic))
	slices.Sort(uuids)

	return len(slices.Compact(uuids))
}
