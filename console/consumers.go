package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/watermill-inbox/inbox"
)

// consumersPage has all consumers with unfinished events, with events in the last hour, or in a live process.
type consumersPage struct {
	Consumers []consumer
	Live      bool // the browser loads the page again and again

	Unprocessed, Dead int64
	AtLeast           bool
	Oldest            time.Duration
	Failing           []inbox.UpkeepStats // duties of the upkeep
	Unpublished       []inbox.UnpublishedStats

	Reported bool // some process has written a heartbeat
	Alive    int  // processes
	Stalls   []string
}

type consumer struct {
	inbox.ConsumerStats
	Rate   chart
	Paused bool
	Pause  inbox.Attribution // zero if an earlier version has paused the consumer

	Activity       *activityChart // nil unless heartbeats have counted something
	Reported       bool           // by a process, alive or not
	Alive          int            // processes
	LongestAttempt time.Duration

	IgnoresPause, ObeysPause bool // in some live process
}

// CanPause reports whether Inbox.Pause accepts the consumer.
func (c consumer) CanPause() bool { return c.ObeysPause || !c.IgnoresPause }

// Busy reports whether any of its events is neither processed nor dead.
func (c consumer) Busy() bool { return c.Received+c.Leased+c.Waiting > 0 }

func (c *console) consumers(ctx context.Context, r *http.Request) (any, error) {
	var (
		rates    []inbox.Rate
		ratesErr error
		reading  sync.WaitGroup
	)

	reading.Go(func() { rates, ratesErr = c.ib.Rates(ctx) }) // meanwhile, since each may take 50 ms

	stats, err := c.ib.Stats(ctx)
	processes, processesErr := c.ib.Processes(ctx)
	activity, activityErr := c.ib.Activity(ctx)

	reading.Wait()

	if err := cmp.Or(err, ratesErr, processesErr, activityErr); err != nil {
		return nil, err
	}

	p := consumersPage{Live: r.FormValue("live") != "", Unpublished: stats.Unpublished}

	for _, s := range stats.Consumers {
		p.Consumers = append(p.Consumers, consumer{ConsumerStats: s})
		p.Unprocessed += s.Received + s.Leased + s.Waiting
		p.Dead += s.Dead
		p.AtLeast = p.AtLeast || s.AtLeast
		p.Oldest = max(p.Oldest, s.OldestUnprocessed)
	}

	for _, rate := range rates {
		p.consumer(rate.Consumer).Rate = newChart(rate)
	}

	for _, a := range activity {
		p.consumer(a.Consumer).Activity = newActivityChart(a)
	}

	p.addProcesses(processes)

	for _, u := range stats.Unpublished {
		p.consumer(u.Consumer) // or the page would say that there is no backlog
	}

	for _, name := range stats.Paused {
		p.consumer(name).Paused = true
		p.consumer(name).Pause = stats.Pauses[name]
	}

	slices.SortFunc(p.Consumers, func(a, b consumer) int { return strings.Compare(a.Consumer, b.Consumer) })

	for _, u := range stats.Upkeep {
		if u.LastFailure.After(u.LastSuccess) {
			p.Failing = append(p.Failing, u)
		}
	}

	return p, nil
}

func (p *consumersPage) addProcesses(processes []inbox.Process) {
	p.Reported, p.Stalls = len(processes) > 0, stallsOf(processes)

	for _, process := range processes {
		alive := process.State == inbox.ProcessAlive
		if alive {
			p.Alive++
		} else if process.Replaced {
			continue
		}

		for _, reported := range process.Consumers {
			c := p.consumer(reported.Consumer)
			if c.Reported = true; alive && !reported.Unsubscribed {
				c.Alive, c.LongestAttempt = c.Alive+1, max(c.LongestAttempt, reported.LongestAttempt)
				c.IgnoresPause, c.ObeysPause = c.IgnoresPause || process.IgnoresPause(c.Consumer), c.ObeysPause || reported.Subscribed
			}
		}
	}
}

// IsSlow reports whether an attempt has been running for longer than attempts usually do.
func (c consumer) IsSlow() bool { return c.LongestAttempt >= 5*time.Second }

// Outcomes returns the chart of successes and failures, or nil if no heartbeat has counted an outcome. Only the ledger knows of
// events that were handled by a process without heartbeats.
func (c consumer) Outcomes() *activityChart {
	if a := c.Activity; a != nil && a.MostAttempts+a.Duplicates > 0 {
		return a
	}

	return nil
}

// HasUnknownOutcomes reports whether a chart shows events whose outcomes no heartbeat has counted.
func (p consumersPage) HasUnknownOutcomes() bool {
	return slices.ContainsFunc(p.Consumers, func(c consumer) bool { return c.Outcomes() == nil && c.Rate.Total > 0 })
}

// consumer returns the consumer with a name, and adds it if it has no unfinished events.
func (p *consumersPage) consumer(name string) *consumer {
	i := slices.IndexFunc(p.Consumers, func(c consumer) bool { return c.Consumer == name })
	if i < 0 {
		i = len(p.Consumers)
		p.Consumers = append(p.Consumers, consumer{ConsumerStats: inbox.ConsumerStats{Consumer: name}})
	}

	return &p.Consumers[i]
}

// chart has a bar for each minute of the last hour.
type chart struct {
	Bars  string // the path of an SVG image, which is barsWidth x barsHeight
	Total int64
	Most  int64 // of one minute

	Estimated bool
}

const (
	barsWidth  = 179 // 60 bars with a gap between them
	barsHeight = 24
)

func newChart(rate inbox.Rate) chart {
	var b strings.Builder

	minutes := rate.Minutes
	c := chart{Most: slices.Max(minutes), Estimated: rate.Estimated}

	for i, n := range minutes {
		c.Total += n

		if n > 0 {
			height := barHeight(n, c.Most)
			fmt.Fprintf(&b, "M%d %dv-%.1fh2v%.1fz", 3*i, barsHeight, height, height)
		}
	}

	c.Bars = b.String()

	return c
}
