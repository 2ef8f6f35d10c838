package worker

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// maxLetterWriters limits the connections that the letters of a refused backlog take.
const maxLetterWriters = 4

// KeepRefused stores the letter of a refused event. It only logs an error, because the message has failed anyway.
func (w *Workers) KeepRefused(r process.Refused) {
	l := w.newRefusalLetter(r)

	// A GoChannel repeats a nacked message at once, which must not become a loop of writes.
	if w.keptLetters.Age(l.arrival.Key) < w.host.DB.Timing.Refusal {
		return
	}

	waiting := process.WaitingContextOf(r.Context)
	if err := w.letterWriters.Acquire(waiting, 1); err == nil { // in a shutdown, the letter cannot wait for its turn
		defer w.letterWriters.Release(1)
	}

	isNew, err := w.host.storeLetter(waiting, context.WithoutCancel(r.Context), l)
	fields := r.Event.LogFields().Add(watermill.LogFields{"letter": l.arrival.Key.String()})

	if err != nil {
		advice.UnstoredMessage.Log(w.host.Logger, err, fields)

		return
	}

	w.keptLetters.Add(l.arrival.Key)

	if isNew {
		advice.RefusedLetter.Note(w.host.Logger, fields)
	}
}

// newRefusalLetter returns a letter that has the message as it was delivered, so that publishing it again
// passes the service's middlewares.
func (w *Workers) newRefusalLetter(r process.Refused) letter {
	ev := r.Event

	// As with a collision, another payload may be another event, and so gets another letter. The prefix keeps the letter
	// apart from that of a later collision.
	content := []byte("refused ")

	switch {
	case ev.ID == "":
		content = fmt.Appendf(content, "%q %s", r.Message.UUID, r.Message.Payload)
		_ = w.host.SetShardKey(&ev, r.Message) // without a key, the letter goes to the home shard
	case w.host.Restamps(ev.Source):
		ev.Fingerprint = 0
	default:
		content = append(content, r.Message.Payload...)
	}

	why := fmt.Errorf("%w: %w", operator.ErrRefusedEvent, r.Why)

	l := newLetter(message.SubscribeTopicFromCtx(r.Context), r.Delivered, ev, why)
	l.arrival.ID = operator.LetterID(ev.ID, content)
	l.arrival.Key = identity.KeyOf(l.arrival.Event.Event)
	l.arrival.Fingerprint = ev.Fingerprint
	l.arrival.Mark = operator.RefusalMark
	l.queue = queue.NameOfRefusals(ev.Consumer)

	return l
}
