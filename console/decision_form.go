package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// decisionForm is a submitted form that decides about events.
type decisionForm struct {
	c       *console
	r       *http.Request
	done    string
	do      decision
	shown   stamps
	changed int64 // the number of events that the decision has changed so far
}

func (f *decisionForm) erases() bool { return f.done == erased }

// A form waits up to attemptWait for running attempts, and looks at their events every attemptPoll. No attempt follows
// those of a paused consumer, so they are worth pausedWait.
const (
	attemptWait = 3 * time.Second
	pausedWait  = 20 * time.Second
	attemptPoll = 50 * time.Millisecond
)

// apply works in rounds, because a failing consumer nearly always has some event in a handler. Each round reviews the
// events that are left, and changes those that are between two attempts.
func (f *decisionForm) apply(ctx context.Context, events []inbox.Entry) error {
	began := time.Now()

	for {
		idle, busy, err := f.review(ctx, events)
		if err != nil {
			return err
		}

		missed, err := f.applyToIdle(idle)

		isInFlight := errors.Is(err, inbox.ErrInFlight)
		if err != nil && !isInFlight {
			return err
		}

		isApplied := func(e inbox.Entry) bool { return hasKey(idle, e.Key) && !hasKey(missed, e.Key) }

		left := slices.DeleteFunc(slices.Clone(events), isApplied)
		if len(left) == 0 && !isInFlight {
			return nil
		}

		if waited := time.Since(began); waited > attemptWait || isInFlight {
			refusal := f.refuse(errInHandler, busy, left)
			refusal.Busy = f.c.withoutPaused(ctx, retryingConsumers(slices.Concat(left, busy)))

			if len(refusal.Busy) > 0 || waited > pausedWait || isInFlight {
				return refusal
			}
		}

		time.Sleep(attemptPoll)

		if events, err = f.c.currentEntries(ctx, keysOf(left)); err != nil {
			return err
		}
	}
}

// review returns a conflict if the events, or the letters that their erasure deletes, differ from their stamps.
// Otherwise it returns the events that can be changed now, and what a handler has. An erasure must not be left to wait
// for a handler: it would then delete an outcome that no page has shown.
func (f *decisionForm) review(ctx context.Context, events []inbox.Entry) (idle, busy []inbox.Entry, err error) {
	var reached erasure

	if f.erases() {
		if reached, err = f.c.describeErasure(ctx, f.r, events...); err != nil {
			return nil, nil, err
		}
	}

	affected := slices.Concat(events, reached.Letters)
	needsActions := func(e inbox.Entry) bool { return f.shown[e.Key].phase == phaseUnhandled || f.isOutdated(e) }

	if err := f.c.addActions(ctx, affected, needsActions); err != nil {
		return nil, nil, err
	}

	outdated := slices.DeleteFunc(slices.Clone(affected), func(e inbox.Entry) bool { return !f.isOutdated(e) })
	if len(outdated) > 0 {
		return nil, nil, f.refuse(errChanged, outdated, events)
	}

	if f.done == requeued { // a running attempt is what "Retry now" asks for
		return events, nil, nil
	}

	busy = slices.DeleteFunc(affected, func(e inbox.Entry) bool { return !isLeased(e) })
	idle = slices.DeleteFunc(slices.Clone(events), isLeased)

	// An idle event's erasure includes its letters, also those that the form lists as events.
	if f.erases() && len(busy) > 0 && len(idle) > 0 {
		reached, err = f.c.describeErasure(ctx, f.r, idle...)
		if err != nil || slices.ContainsFunc(reached.Letters, isLeased) {
			return nil, busy, err
		}
	}

	return idle, busy, nil
}

func isLeased(e inbox.Entry) bool { return e.State == inbox.StateLeased }

// isOutdated reports whether an event differs from its stamp. To an erasure, even the last failed attempt is no change.
func (f *decisionForm) isOutdated(e inbox.Entry) bool {
	shown := f.shown[e.Key]
	hasDied := shown.phase.isRetried() && phaseOf(e) == phaseDead
	hasAcceptablePhase := phaseOf(e) == shown.phase || (hasDied && f.erases())

	return !hasAcceptablePhase || detailsOf(e, shown.phase) != shown.details
}

// applyToIdle applies the decision, and returns the events that it has missed because a worker has just leased them.
func (f *decisionForm) applyToIdle(idle []inbox.Entry) (missed []inbox.Entry, err error) {
	if len(idle) == 0 {
		return nil, nil
	}

	n, err := f.do(f.c, f.r, idle)
	f.changed += n

	switch {
	case errors.Is(err, inbox.ErrInFlight):
		current, readErr := f.c.currentEntries(f.r.Context(), keysOf(idle))

		return slices.DeleteFunc(current, isErased), cmp.Or(readErr, err)
	case err != nil || n == int64(len(idle)):
		return nil, err
	}

	retried := slices.DeleteFunc(slices.Clone(idle), func(e inbox.Entry) bool { return !phaseOf(e).isRetried() })
	if len(retried) == 0 && f.changed == 0 { // the events have changed after the review
		return nil, conflict{problem: errChanged}
	}

	missed, err = f.c.currentEntries(f.r.Context(), keysOf(retried))
	isChanged := func(e inbox.Entry) bool { return n > 0 && cmp.Or(e.Resolution, e.Erasure) != nil }

	return slices.DeleteFunc(missed, isChanged), err
}

// retryingConsumers returns the consumers whose workers may lease one of the entries.
func retryingConsumers(entries []inbox.Entry) (consumers []string) {
	for _, e := range entries {
		if phaseOf(e).isRetried() && !slices.Contains(consumers, e.Event.Consumer) {
			consumers = append(consumers, e.Event.Consumer)
		}
	}

	return consumers
}

// refuse returns a conflict that describes its causes, names the further events that are left, and admits what earlier
// rounds have changed.
func (f *decisionForm) refuse(p problem, causes, left []inbox.Entry) conflict {
	if f.changed > 0 {
		p.Text = fmt.Sprintf("Only %s could be %s. Review the others before you try again.", events(f.changed), f.done)
	}

	var changes []change

	for _, e := range causes {
		if f.isOutdated(e) {
			changes = append(changes, change{e, describeChange(f.shown[e.Key].phase, e)})
		} else {
			changes = append(changes, change{e, "is in a handler"})
		}
	}

	for _, e := range left {
		if !hasKey(causes, e.Key) && p != errChanged { // its own text says that all events are left
			changes = append(changes, change{e, "was not " + f.done})
		}
	}

	listed := min(len(changes), maxListed)

	return conflict{problem: p, Changes: changes[:listed], More: int64(len(changes) - listed)}
}
