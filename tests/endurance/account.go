package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
)

// tally is what has become of the events of a consumer.
type tally struct {
	consumer         string
	effects          process.Verdict
	poisoned         int64 // further events, which must become dead letters
	unfinished, dead int64 // stored messages
	outputs, waiting int64 // that must be published; events whose outputs wait
	published        copies
}

func (t tally) isRight() bool {
	return t.effects.IsRight() && t.unfinished == 0 && t.dead == t.poisoned &&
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
	line := fmt.Sprintf("%-38s%s, %d unfinished, %d dead letters for %d poison messages",
		t.consumer, t.effects, t.unfinished, t.dead, t.poisoned)
	if t.outputs == 0 {
		return line
	}

	return fmt.Sprintf("%s\n%-38s%d outputs, %d missing, %d waiting; %s", line, "", t.outputs, t.outputs-t.published.outputs, t.waiting, t.published)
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

	judge := func(consumer string, events []string) (tally, error) {
		effects, err := w.db.effects(ctx, consumer)

		t := counts[consumer]
		t.consumer = consumer
		t.effects = process.Judge(events, effects)

		return t, err
	}

	for _, s := range w.streams {
		events, failing := s.published.All(), s.poisoned.All()

		used := modes
		if w.neighbour != nil && w.neighbour.spec.Broker == s.Name() {
			used = slices.Concat(modes, w.neighbour.spec.modes())
		}

		for _, mode := range used {
			t, err := judge(consumerOf(s.Name(), mode), events)
			if err != nil {
				return nil, err
			}

			if mode != middlewareAlone {
				t.poisoned = int64(len(failing))
			}

			if w.journal != nil {
				t.outputs, t.published = int64(len(events))*outputsPerEvent[mode], w.journal.copies[t.consumer]
			}

			tallies = append(tallies, t)

			if w.chaos && mode != middlewareAlone {
				compensations, err := judge(compensatorOf(t.consumer), failing)
				if err != nil {
					return nil, err
				}

				tallies = append(tallies, compensations)
			}
		}
	}

	return tallies, nil
}
