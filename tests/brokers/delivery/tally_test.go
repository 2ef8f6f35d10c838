package delivery

import (
	"context"
	"maps"
	"sync"

	"github.com/watermill-inbox/inbox"
)

// tally counts what the inbox's hooks report, for each event.
type tally struct {
	mu                           sync.Mutex
	processed, duplicate, failed map[string]int
}

func newTally() *tally {
	return &tally{processed: map[string]int{}, duplicate: map[string]int{}, failed: map[string]int{}}
}

func (y *tally) hooks() inbox.Hooks {
	return inbox.Hooks{
		Processed: func(_ context.Context, ev inbox.Event) { y.count(y.processed, ev.ID) },
		Duplicate: func(_ context.Context, ev inbox.Event) { y.count(y.duplicate, ev.ID) },
		Failed:    func(_ context.Context, ev inbox.Event, _ error) { y.count(y.failed, ev.ID) },
	}
}

func (y *tally) count(counts map[string]int, event string) {
	y.mu.Lock()
	defer y.mu.Unlock()

	counts[event]++
}

func (y *tally) duplicatesOf(event string) int {
	y.mu.Lock()
	defer y.mu.Unlock()

	return y.duplicate[event]
}

func (y *tally) acksOf(event string) int {
	y.mu.Lock()
	defer y.mu.Unlock()

	return y.processed[event] + y.duplicate[event]
}

func (y *tally) failuresOf(event string) int {
	y.mu.Lock()
	defer y.mu.Unlock()

	return y.failed[event]
}

// sums returns the totals of all events.
func (y *tally) sums() (processed, duplicate, failed int) {
	y.mu.Lock()
	defer y.mu.Unlock()

	return sum(y.processed), sum(y.duplicate), sum(y.failed)
}

// acked returns the number of deliveries that succeeded.
func (y *tally) acked() int {
	processed, duplicate, _ := y.sums()

	return processed + duplicate
}

// handled returns the number of different events that succeeded.
func (y *tally) handled() int {
	y.mu.Lock()
	defer y.mu.Unlock()

	events := maps.Clone(y.processed)
	maps.Copy(events, y.duplicate)

	return len(events)
}

func sum(counts map[string]int) (total int) {
	for _, n := range counts {
		total += n
	}

	return total
}
