package prefetch

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// ackRecorder is a broker's message that notes its ack.
type ackRecorder struct {
	BrokerMessage
	acked bool
}

func (*ackRecorder) Unmarshal() (*message.Message, error) { return message.NewMessage("m", nil), nil }

func (r *ackRecorder) Ack() { r.acked = true }

// A source can end after await has seen the handler's answer, and before it has the lock. No caller can force that
// order, so the test takes await's next step itself.
func TestAnAnswerThatCrossesTheEndOfItsSourceHasNoEffect(t *testing.T) {
	t.Parallel()

	for name, answer := range map[string]func(*Subscription, *Entry){
		"ack":  (*Subscription).acked,
		"nack": func(s *Subscription, e *Entry) { s.nacked(e, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := New(Options{Prefetch: 1, Distance: 1, Logger: watermill.NopLogger{}})
			defer s.Close()

			recorder := &ackRecorder{}
			src := s.Open(SourceOptions{Mark: func(int64) { t.Error("an offset is marked") }})[0]
			e := src.Prepare(Delivery{BrokerMessage: recorder, Context: t.Context()})
			src.Add(e)
			<-s.Messages()

			src.Drop(context.Canceled)
			answer(s, e)

			if recorder.acked || e.state != finished {
				t.Errorf("acked = %t and state = %d, want a finished entry without an ack", recorder.acked, e.state)
			}
		})
	}
}
