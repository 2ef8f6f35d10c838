package relay

import (
	"errors"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// logAbandoned logs each event that was acked although its messages have failed. Any middleware may have turned the
// error into that ack, so only the router's answer shows it.
func (r *Relay) logAbandoned() {
	var abandoned []change

	r.withLock(func() {
		for _, p := range r.events {
			if p.turn != nil || !p.answer.IsAck() {
				continue
			}

			p.answer = msgstate.Answer{}
			p.readAnswer()

			if p.lastError != "" && waits(p.left) {
				abandoned = append(abandoned, change{event: p.event, lastError: p.lastError})
			}
		}
	})

	for _, c := range abandoned {
		advice.AckedUnpublished.Log(r.DB.Settings.Logger, errors.New(c.lastError), c.event.LogFields())
	}
}
