package nats

import (
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

// answerRecorder is a broker's message that notes what the server would be told.
type answerRecorder struct {
	prefetch.BrokerMessage
	answers []string
}

func (*answerRecorder) Unmarshal() (*message.Message, error) {
	return message.NewMessage("m", nil), nil
}

func (r *answerRecorder) Ack() { r.answers = append(r.answers, "ack") }

func (r *answerRecorder) Return() { r.answers = append(r.answers, "return") }

func TestWaitingMessagesAreReturnedAtTheEndOfATerm(t *testing.T) {
	t.Parallel()

	subscription := prefetch.New(prefetch.Options{Prefetch: 1, Logger: watermill.NopLogger{}})
	defer subscription.Close()

	source := subscription.Open(prefetch.SourceOptions{})[0]
	defer source.Drop(errClosing)

	c := &consumer{term: &term{}}
	recorder := &answerRecorder{}

	for range 3 {
		c.backlog = append(c.backlog, source.Prepare(prefetch.Delivery{BrokerMessage: recorder, Context: t.Context()}))
	}

	c.endTerm()

	if !slices.Equal(recorder.answers, []string{"return", "return"}) || len(c.backlog) != 1 {
		t.Errorf("the answers are %q and %d messages stay, want all but the first returned", recorder.answers, len(c.backlog))
	}
}
