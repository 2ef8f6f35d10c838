package console

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// consumersPage is the overview of all consumers, the first page of the console.
type consumersPage struct {
	Consumers []consumer
	Alarms    []consumer          // the consumers that have an alarm or a notice
	Failing   []inbox.UpkeepStats // the upkeep's duties whose last pass has failed
	Live      bool                // the page reloads periodically

	// Judged counts the consumers that should be working, and whose state is known. Healthy counts those that are OK.
	Judged, Healthy int

	// The remaining fields are totals over all consumers. They also decide which columns are shown.
	outcomes
	Recorded, Unprocessed, Dead, Collisions, Refused int64
	AtLeast, Estimated                               bool          // some count is a lower bound, or is extrapolated
	Oldest                                           time.Duration // the age of the oldest unprocessed event
	HasSwitch                                        bool          // some consumer can be paused or resumed
}

func (c *console) consumers(ctx context.Context, r *http.Request) (any, error) {
	s, err := c.survey(ctx, allConsumers)
	if err != nil {
		return nil, err
	}

	p := consumersPage{Live: r.FormValue("live") != "", Unprocessed: s.unprocessed()}

	for _, name := range s.names() {
		p.addConsumer(s.consumer(name))
	}

	p.Failing = slices.DeleteFunc(s.Stats.Upkeep, func(u inbox.UpkeepStats) bool {
		return !u.LastFailure.After(u.LastSuccess)
	})

	return p, nil
}

func (p *consumersPage) addConsumer(c consumer) {
	p.Consumers = append(p.Consumers, c)
	if c.HasNotice() {
		p.Alarms = append(p.Alarms, c)
	}

	if !isNeutral(c.ConsumerHealth) {
		p.Judged++
	}

	if c.State == inbox.HealthOK {
		p.Healthy++
	}

	p.add(c.outcomes)
	p.Recorded += c.Recorded
	p.Dead += c.Stored.Dead
	p.Collisions += c.Stored.Collisions
	p.Refused += c.Stored.Refused
	p.AtLeast = p.AtLeast || c.Stored.AtLeast
	p.Estimated = p.Estimated || c.Estimated
	p.Oldest = max(p.Oldest, c.Stored.OldestUnprocessed)
	p.HasSwitch = p.HasSwitch || c.Paused || c.CanPause
}
