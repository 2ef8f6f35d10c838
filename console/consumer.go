package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/watermill-inbox/inbox"
)

// consumerPage shows one consumer.
type consumerPage struct {
	consumer
	Known bool // the database knows the name
	Live  bool // the page reloads periodically

	Instances []instance
	Failing   []inbox.FailingEvent
	Retrying  []pendingEvent // some of the stored events that wait for a retry
	Letters   deadPage       // the consumer's groups among the newest dead letters of all consumers
}

func (p consumerPage) stillURL() string {
	if !p.Live {
		return ""
	}

	return "consumer?name=" + url.QueryEscape(p.Consumer)
}

// consumer reads a consumer's page. It filters the newest dead letters of all consumers, because no index finds the
// dead letters of one consumer.
func (c *console) consumer(ctx context.Context, r *http.Request) (any, error) {
	var (
		name       = r.FormValue("name")
		letters    deadPage
		lettersErr error
		reading    sync.WaitGroup
	)

	reading.Go(func() { letters, lettersErr = c.groupDeadLetters(ctx, time.Time{}, name) })

	s, err := c.survey(ctx, name)

	reading.Wait()

	if err := cmp.Or(err, lettersErr); err != nil {
		return nil, err
	}

	p := consumerPage{
		consumer: s.consumer(name), Known: slices.Contains(s.names(), name), Live: r.FormValue("live") != "",
		Instances: instancesOf(name, s.Processes), Failing: failingEventsOf(name, s.Processes), Letters: letters,
	}

	if p.Stored.Waiting > 0 && !p.HasLargeBacklog {
		retrying, err := c.retrying(ctx, name)
		if err != nil {
			return nil, err
		}

		p.Retrying = pendingEvents(retrying, s.Stats)
	}

	return p, nil
}

// retrying returns a consumer's oldest events that wait for a retry. It reads the unprocessed events of all consumers.
func (c *console) retrying(ctx context.Context, consumer string) ([]inbox.Entry, error) {
	const listed = 5

	found, err := collect(c.ib.Entries(ctx, inbox.Filter{State: inbox.StateUnprocessed, Brief: true, Limit: maxRead}))
	found = slices.DeleteFunc(found, func(e inbox.Entry) bool {
		return e.State != inbox.StateWaiting || e.Event.Consumer != consumer
	})

	return found[:min(len(found), listed)], err
}

// instance is a consumer in one process.
type instance struct {
	inbox.ProcessConsumer
	Process inbox.Process
}

// IsAlive reports whether the process writes heartbeats.
func (i instance) IsAlive() bool { return i.Process.State == inbox.ProcessAlive }

func instancesOf(consumer string, processes []inbox.Process) (instances []instance) {
	for _, p := range processes {
		for _, c := range p.Consumers {
			if c.Consumer == consumer {
				instances = append(instances, instance{c, p})
			}
		}
	}

	return instances
}
