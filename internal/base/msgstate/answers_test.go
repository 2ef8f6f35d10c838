package msgstate

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestAnswer(t *testing.T) {
	t.Parallel()

	acked, nacked := message.NewMessage("", nil), message.NewMessage("", nil)
	acked.Ack()
	nacked.Nack()

	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for name, c := range map[string]struct {
		ctx          context.Context
		msg          *message.Message
		given, acked bool
	}{
		"an ack":                            {t.Context(), acked, true, true},
		"a nack":                            {t.Context(), nacked, true, false},
		"no answer":                         {ended, message.NewMessage("", nil), false, false},
		"a message that cannot be followed": {ended, &message.Message{}, true, true},
	} {
		answer := AnswerOf(c.msg)
		if given, acked := answer.IsGiven(), answer.Await(c.ctx); given != c.given || acked != c.acked {
			t.Errorf("%s: given %t, acked %t", name, given, acked)
		}
	}
}
