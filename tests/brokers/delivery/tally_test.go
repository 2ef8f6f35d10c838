package delivery

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
)

// hooks tell what becomes of each delivery, in lines such as "processed order-001".
func hooks(tell func(line string)) inbox.Hooks {
	return inbox.Hooks{
		Processed: func(_ context.Context, ev inbox.Event) { tell("processed " + ev.ID) },
		Duplicate: func(_ context.Context, ev inbox.Event) { tell("duplicate " + ev.ID) },
		Failed:    func(_ context.Context, ev inbox.Event, _ error) { tell("failed " + ev.ID) },
	}
}

// acked returns the number of a process's deliveries that succeeded.
func acked(p *process.Instance) int { return p.Told.Count("processed", "duplicate") }

// handled returns the number of different events that succeeded in a process.
func handled(p *process.Instance) int {
	events := slices.Concat(p.Told.After("processed"), p.Told.After("duplicate"))
	slices.Sort(events)

	return len(slices.Compact(events))
}

func (f *fixture) acksOf(event string) int {
	return f.told.Count("processed "+event, "duplicate "+event)
}

func (f *fixture) duplicatesOf(event string) int { return f.told.Count("duplicate " + event) }
