package cli

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

const aboutRefused = "nothing runs the letter of a refused event; see " + bridge.RefusedEventsURL

// letterKind names a collision letter or the letter of a refused event.
func letterKind(e inbox.Entry) string {
	if e.Refused || bridge.MarksRefusal(e.LastError) {
		return "refused-event letter"
	}

	return "collision letter"
}

// skips reports whether a requeue leaves an event alone. Collision letters are requeued only by themselves, and the
// letters of refused events never.
func (d decision) skips(e inbox.Entry) bool {
	return !d.givesUp() && (e.Refused || e.Collision != d.collisions)
}

// whySkipped gives each reason for which a decision skips some of the events.
func (d decision) whySkipped(events ...inbox.Entry) string {
	reasons := make(map[string]bool)

	for _, e := range events {
		switch {
		case !d.skips(e):
		case e.Refused:
			reasons[aboutRefused] = true
		case d.collisions:
			reasons["--collisions requeues only collision letters"] = true
		default:
			reasons["a collision letter may repeat a handled event, and needs inbox requeue --collisions"] = true
		}
	}

	return strings.Join(slices.Sorted(maps.Keys(reasons)), "; ")
}

// withoutSkipped leaves out the events that a decision skips, and warns of each kind of letter among them.
func (a *app) withoutSkipped(d decision, events iter.Seq2[inbox.Entry, error]) iter.Seq2[inbox.Entry, error] {
	return func(yield func(inbox.Entry, error) bool) {
		skipped := make(map[string]int64) // by kind
		reasons := make(map[string]string)

		for e, err := range events {
			if err != nil || !d.skips(e) {
				if !yield(e, err) {
					break
				}
			} else if e.Collision || e.Refused {
				skipped[letterKind(e)]++
				reasons[letterKind(e)] = d.whySkipped(e)
			}
		}

		for _, kind := range slices.Sorted(maps.Keys(skipped)) {
			fmt.Fprintf(a.err, "warning: left out %s; %s\n", plural(skipped[kind], kind), reasons[kind])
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
