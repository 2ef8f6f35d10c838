package console

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// eventList is the beginning of a list of events.
type eventList struct {
	Consumer string // "" for all
	Events   []inbox.Entry
	More     bool // there may be more
}

// list reads up to maxListed events. It reads for a limited time, because no index finds the events of one consumer.
func (c *console) list(ctx context.Context, timeout time.Duration, f inbox.Filter) (eventList, error) {
	scan, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	l := eventList{Consumer: f.Consumer}

	for e, err := range c.ib.Entries(scan, f) {
		timedOut := err != nil && errors.Is(scan.Err(), context.DeadlineExceeded)
		if timedOut && len(l.Events) == 0 {
			return eventList{Consumer: f.Consumer, More: true}, c.probeTables(ctx)
		}

		l.More = len(l.Events) == maxListed || timedOut
		if l.More {
			break
		}

		if err != nil {
			return l, err
		}

		l.Events = append(l.Events, e)
	}

	return l, nil
}

// unpublished lists the events whose outputs wait to be published, oldest first.
func (c *console) unpublished(ctx context.Context, r *http.Request) (any, error) {
	return c.list(ctx, scanTimeout, inbox.Filter{Unpublished: true, Consumer: r.FormValue("consumer"), Brief: true})
}

// blocked lists the dead letters that block an ordering key. It reads at most maxRead of them, because no index finds
// the blocked keys of one consumer.
func (c *console) blocked(ctx context.Context, r *http.Request) (any, error) {
	filter := inbox.Filter{State: inbox.StateDead, Blocking: true, Brief: true, Limit: maxRead}
	found, err := collect(c.ib.Entries(ctx, filter))
	if err != nil {
		return nil, err
	}

	more := len(found) == maxRead

	if consumer := r.FormValue("consumer"); consumer != "" {
		found = slices.DeleteFunc(found, func(e inbox.Entry) bool { return e.Event.Consumer != consumer })
	}

	slices.SortFunc(found, func(a, b inbox.Entry) int { return a.DeadAt.Compare(b.DeadAt) })

	listed := keysOf(found[:min(len(found), maxListed)]) // only a lookup by key describes the blocked keys
	filter = inbox.Filter{Keys: listed, State: inbox.StateDead, Blocking: true, WithoutPayloads: true}
	entries, err := collect(c.ib.Entries(ctx, filter))

	return eventList{Events: entries, More: more || len(found) > maxListed}, err
}
