package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// eventsPage lists events that are neither processed nor dead, of one state.
type eventsPage struct {
	eventList
	State  inbox.State
	States []stateCount
	Rows   []pendingEvent
}

// pendingEvent is an unprocessed event in a list.
type pendingEvent struct {
	inbox.Entry
	Paused bool // its consumer is paused
}

func pendingEvents(entries []inbox.Entry, stats inbox.Stats) (pending []pendingEvent) {
	for _, e := range entries {
		isItsConsumer := func(name string) bool { return bridge.Printable(name) == e.Event.Consumer }
		pending = append(pending, pendingEvent{Entry: e, Paused: slices.ContainsFunc(stats.Paused, isItsConsumer)})
	}

	return pending
}

type stateCount struct {
	State   inbox.State
	Meaning string
	Count   int64
	AtLeast bool
}

// searchTimeout limits the search for the events of one state, which may have to read millions of unprocessed events.
const searchTimeout = time.Second

// events counts the unprocessed events in each state, and lists the events of the chosen state.
func (c *console) events(ctx context.Context, r *http.Request) (any, error) {
	stats, err := c.ib.Stats(ctx)
	if err != nil {
		return nil, err
	}

	p := eventsPage{State: inbox.State(r.FormValue("state")), Consumer: r.FormValue("consumer")}
	p.States = []stateCount{
		{State: inbox.StateWaiting, Meaning: "waiting for a retry"},
		{State: inbox.StateLeased, Meaning: "leased by a worker"},
		{State: inbox.StateReceived, Meaning: "received or postponed"},
	}

	hasUncounted := false // a state whose count is 0 may then have events

	for _, s := range stats.Consumers {
		if p.Consumer != "" && s.Consumer != p.Consumer {
			continue
		}

		hasUncounted = hasUncounted || s.AtLeast

		for i, n := range []int64{s.Waiting, s.Leased, s.Received} {
			p.States[i].Count += n
			p.States[i].AtLeast = p.States[i].AtLeast || (s.AtLeast && n > 0)
		}
	}

	for _, s := range p.States { // the default is the first state that has events
		if p.State == "" && s.Count > 0 {
			p.State = s.State
		}
	}

	p.State = cmp.Or(p.State, inbox.StateWaiting)

	i := slices.IndexFunc(p.States, func(s stateCount) bool { return s.State == p.State })
	if i < 0 {
		return nil, problem{http.StatusNotFound, "Unknown state", "Unprocessed events are received, leased or waiting."}
	}

	if p.States[i].Count > 0 || hasUncounted {
		p.eventList, err = c.list(ctx, searchTimeout, inbox.Filter{State: p.State, Consumer: p.Consumer, Brief: true})
		p.Rows = pendingEvents(p.Events, stats)
	}

	return p, err
}
