package properties_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox/internal/core/refuse"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// model is an inbox without a database: a set of events, with the outputs of their handlers.
type model struct {
	processed map[event][]string
	effects   map[string]int
}

func newModel() *model {
	return &model{processed: make(map[event][]string), effects: make(map[string]int)}
}

func (m *model) forgot(ev event, known bool) error {
	if _, want := m.processed[ev]; known != want {
		return fmt.Errorf("forgetting %v: known %t, want %t", ev, known, want)
	}

	delete(m.processed, ev)

	return nil
}

// delivered checks the results of deliveries that were made at the same time, and updates the model.
func (m *model) delivered(group []*delivery) error {
	byEvent := make(map[event][]*delivery)
	for _, d := range group {
		if !d.endedInPause() {
			byEvent[d.event] = append(byEvent[d.event], d)
		}
	}

	for ev, copies := range byEvent {
		if err := m.deliveredCopies(ev, copies); err != nil {
			return err
		}
	}

	return nil
}

// deliveredCopies checks deliveries of the same event. They are handled one after another, in an unknown order: some
// fail, at most one commits, and the others after it are duplicates.
func (m *model) deliveredCopies(ev event, copies []*delivery) error {
	_, known := m.processed[ev]

	for _, d := range copies {
		switch {
		case d.committed == 0:
		case known:
			return fmt.Errorf("%s: the event is processed twice", d.attempt)
		default:
			known = true
			m.processed[ev] = d.made
			m.effects[d.effect()]++

			if d.outcome.writesTwice() {
				m.effects[d.secondEffect()]++
			}
		}
	}

	for _, d := range copies {
		if !known && d.outcome.leavesEffect() {
			return fmt.Errorf("%s: the event is not processed", d.attempt)
		}

		if !known && d.runs == 0 {
			return fmt.Errorf("%s: the handler did not run", d.attempt)
		}

		if err := d.check(m.processed[ev]); err != nil {
			return fmt.Errorf("%s: %w", d.attempt, err)
		}
	}

	return nil
}

// endedInPause reports whether a cancelled delivery has met the pause after a refusal. It then fails without waiting.
func (d *delivery) endedInPause() bool {
	isCancelled := d.outcome == ignoresCancellation || d.outcome == obeysCancellation

	return isCancelled && d.runs == 0 && refuse.Is(d.err)
}

// check checks what the middleware has returned. stored are the outputs that were committed for the event.
func (d *delivery) check(stored []string) error {
	if d.committed > 1 {
		return errors.New("committed more than once")
	}

	returned := running.UUIDs(d.returned)

	// This delivery has committed the event, or it is a duplicate. The handler of a duplicate may have run, in an
	// attempt that PostgreSQL has aborted.
	if d.runs == 0 || d.outcome.leavesEffect() && (d.outcome != commitsItself || d.committed == 0) {
		if d.err != nil || d.panicked != nil || !slices.Equal(returned, stored) {
			return fmt.Errorf("no clean end, or outputs %q instead of %q", returned, stored)
		}

		return nil
	}

	if len(returned) > 0 {
		return fmt.Errorf("outputs %q", returned)
	}

	ok := false

	switch d.outcome {
	case fails, failsWithOutputs, failsAndWritesLate, failsAfterAStep:
		ok = errors.Is(d.err, errHandler) && d.panicked == nil
	case panics:
		ok = d.panicked == any(errHandler)
	case skips, nacks:
		ok = d.err == nil && d.panicked == nil
	case obeysCancellation:
		ok = errors.Is(d.err, context.Canceled) && d.panicked == nil
	case commitsItself, rollsBackItself, swallowsSQLError, dropsContext:
		ok = d.err != nil && d.panicked == nil
	}

	if !ok {
		return errors.New("wrong error or panic")
	}

	return nil
}

// compare fails unless the database contains what the model predicts.
func (m *model) compare(t *testing.T, db *testdb.DB) {
	t.Helper()

	require.Equal(t, "effects", db.Effects(t), m.effects)

	// The letter of a refused event has a record too, which is never processed.
	require.Equal(t, "events in the inbox", db.Int(t, "SELECT count(processed_at) FROM "+db.Inbox()), len(m.processed))

	withOutputs := maps.Clone(m.processed)
	maps.DeleteFunc(withOutputs, func(_ event, outputs []string) bool { return len(outputs) == 0 })

	require.Equal(t, "events with outputs", db.Count(t, "inbox_outputs"), len(withOutputs))
}
