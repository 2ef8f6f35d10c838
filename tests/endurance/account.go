package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// tally is what has become of the events of a consumer.
type tally struct {
	consumer         string
	events           int64 // that were published
	poisoned         int64 // further events, which must become dead letters
	handled, effects int64 // events with an effect; all effects
	unfinished, dead int64 // stored messages
	outputs, waiting int64 // that must be published; events whose outputs wait
	published        copies
}

func (t tally) isRight() bool {
	return t.handled == t.events && t.effects == t.events && t.unfinished == 0 && t.dead == t.poisoned &&
		t.published.outputs == t.outputs && t.published.unexplained == 0 && t.waiting == 0 &&
		t.published.misrouted == 0 && t.published.reordered == 0
}

// isAsFarAs ignores further copies of outputs, because a faulty inbox could send them for ever.
func (t tally) isAsFarAs(other tally) bool {
	t.published, other.published = copies{outputs: t.published.outputs}, copies{outputs: other.published.outputs}

	return t == other
}

func areRight(tallies []tally) bool {
	return !slices.ContainsFunc(tallies, func(t tally) bool { return !t.isRight() })
}

func (t tally) String() string {
	line := fmt.Sprintf("%-38s%9d events, %d missing, %d doubled, %d unfinished, %d dead letters for %d poison messages",
		t.consumer, t.events, t.events-t.handled, t.effects-t.handled, t.unfinished, t.dead, t.poisoned)
	if t.outputs == 0 {
		return line
	}

	return fmt.Sprintf("%s\n%47d outputs, %d missing, %d waiting; %s", line, t.outputs, t.outputs-t.published.outputs, t.waiting, t.published)
}

// account waits until everything is handled, or nothing moves any more, and says what has become of the events.
func (w *world) account(ctx context.Context) error {
	const (
		patience = 3 * time.Minute // brokers deliver again meanwhile what killed processes had
		quiet    = 2 * lease       // when everything is right, something may still come again
	)

	var (
		tallies []tally
		moved   = time.Now()
		failed  error
	)

	for pause(ctx, time.Second) && time.Since(moved) < patience {
		var now []tally

		if now, failed = w.tallies(ctx); failed != nil {
			continue
		}

		if !slices.EqualFunc(now, tallies, tally.isAsFarAs) {
			moved = time.Now()
		}

		if tallies = now; areRight(now) && time.Since(moved) > quiet {
			break
		}
	}

	for _, t := range tallies {
		fmt.Println(t)
	}

	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted")
	case failed != nil:
		return failed
	case !areRight(tallies):
		return fmt.Errorf("not every event has had its effect once and its outputs as promised, and nothing has happened for %s\n%s",
			patience, w.diagnose(ctx))
	}

	fmt.Println("Every event has had its effect once.")

	return nil
}

// tallies asks the database and the journal, and not the services.
func (w *world) tallies(ctx context.Context) (tallies []tally, err error) {
	counts, err := w.db.count(ctx)
	if err != nil {
		return nil, err
	}

	if w.journal != nil {
		if err := w.journal.update(); err != nil {
			return nil, err
		}
	}

	for _, s := range w.streams {
		used := modes
		if w.neighbour != nil && w.neighbour.spec.Broker == s.Name() {
			used = slices.Concat(modes, w.neighbour.spec.modes())
		}

		for _, mode := range used {
			consumer := consumerOf(s.Name(), mode)
			t := counts[consumer]
			t.consumer, t.events, t.poisoned = consumer, s.published.Load(), s.poisoned.Load()

			if mode == middlewareAlone {
				t.poisoned = 0
			}

			if w.journal != nil {
				t.outputs, t.published = t.events*outputsPerEvent[mode], w.journal.copies[consumer]
			}

			tallies = append(tallies, t)

			if w.chaos && mode != middlewareAlone {
				compensations := counts[compensatorOf(consumer)]
				compensations.consumer = compensatorOf(consumer)
				compensations.events = t.poisoned
				tallies = append(tallies, compensations)
			}
		}
	}

	return tallies, nil
}
