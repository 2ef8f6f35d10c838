package console

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// eventsPage lists events that are neither processed nor dead, of one state.
type eventsPage struct {
	State    inbox.State
	Consumer string // "" for all
	States   []stateCount
	Events   []inbox.Entry
	More     bool // there may be more
}

type stateCount struct {
	State   inbox.State
	Meaning string
	Count   int64
	AtLeast bool
}

// searchTimeout is how long the events of one state are searched for among all that are unprocessed, which may be millions.
const searchTimeout = time.Second

func (c *console) events(ctx context.Context, r *http.Request) (any, error) {
	stats, err := c.ib.Stats(ctx)
	if err != nil {
		return nil, err
	}

	p := eventsPage{State: inbox.State(r.FormValue("state")), Consumer: r.FormValue("consumer"), States: []stateCount{
		{State: inbox.StateWaiting, Meaning: "waiting for a retry"},
		{State: inbox.StateLeased, Meaning: "leased by a worker"},
		{State: inbox.StateReceived, Meaning: "received or postponed"},
	}}

	for _, s := range stats.Consumers {
		if p.Consumer != "" && s.Consumer != p.Consumer {
			continue
		}

		for i, n := range []int64{s.Waiting, s.Leased, s.Received} {
			p.States[i].Count += n
			p.States[i].AtLeast = p.States[i].AtLeast || s.AtLeast && n > 0
		}
	}

	for _, s := range p.States { // without a choice, the first of which there are any
		if p.State == "" && s.Count > 0 {
			p.State = s.State
		}
	}

	switch p.State {
	case inbox.StateReceived, inbox.StateLeased, inbox.StateWaiting:
	case "":
		p.State = inbox.StateWaiting
	default:
		return nil, problem{http.StatusNotFound, "Unknown state", "Unprocessed events are received, leased or waiting."}
	}

	if !slices.ContainsFunc(p.States, func(s stateCount) bool { return s.State == p.State && s.Count > 0 }) {
		return p, nil
	}

	search, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	for e, err := range c.ib.Entries(search, inbox.Filter{State: p.State, Consumer: p.Consumer, Brief: true, Limit: maxListed + 1}) {
		if p.More = len(p.Events) == maxListed || errors.Is(search.Err(), context.DeadlineExceeded); p.More {
			break
		}

		if err != nil {
			return nil, err
		}

		p.Events = append(p.Events, e)
	}

	return p, nil
}
