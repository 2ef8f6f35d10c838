package cli

import (
	"errors"
	"fmt"
	"iter"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// skips reports whether a requeue leaves an event alone. Collision letters are requeued only by themselves.
func (d decision) skips(e inbox.Entry) bool { return !d.givesUp() && e.Collision != d.collisions }

func (d decision) whySkipped() string {
	if d.collisions {
		return "--collisions requeues only collision letters"
	}

	return "a collision letter may repeat a handled event, and needs inbox requeue --collisions"
}

// withoutSkipped leaves out the events that a decision skips, and warns if they are collision letters.
func (a *app) withoutSkipped(d decision, events iter.Seq2[inbox.Entry, error]) iter.Seq2[inbox.Entry, error] {
	return func(yield func(inbox.Entry, error) bool) {
		var skipped int64

		for e, err := range events {
			if err == nil && d.skips(e) {
				skipped++
			} else if !yield(e, err) {
				break
			}
		}

		if skipped > 0 && !d.collisions {
			fmt.Fprintf(a.err, "warning: left out %s; %s\n", plural(skipped, "collision letter"), d.whySkipped())
		}
	}
}

// refusalAsAnswer turns the refusal to requeue a collision letter into a negative answer, because nothing has failed.
func refusalAsAnswer(err error) error {
	if errors.Is(err, bridge.ErrNoSubscriber) {
		return answerNo("%w", err)
	}

	return err
}
