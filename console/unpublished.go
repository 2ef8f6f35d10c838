package console

import (
	"context"
	"errors"
	"net/http"

	"github.com/watermill-inbox/inbox"
)

// unpublishedPage lists the events whose outputs wait to be published, oldest first.
type unpublishedPage struct {
	Consumer string // "" for all
	Events   []inbox.Entry
	More     bool // there may be more
}

// unpublished reads for a limited time, because no index finds the events of one consumer.
func (c *console) unpublished(ctx context.Context, r *http.Request) (any, error) {
	p := unpublishedPage{Consumer: r.FormValue("consumer")}

	search, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	for e, err := range c.ib.Entries(search, inbox.Filter{Unpublished: true, Consumer: p.Consumer, Brief: true}) {
		if p.More = len(p.Events) == maxListed || err != nil && errors.Is(search.Err(), context.DeadlineExceeded); p.More {
			break
		}

		if err != nil {
			return nil, err
		}

		p.Events = append(p.Events, e)
	}

	return p, nil
}
