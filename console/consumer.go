package console

import (
	"cmp"
	"context"
	"errors"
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
	Retrying  []inbox.Entry // some of the stored events that wait for a retry
	Letters   deadPage      // the consumer's groups among the newest dead letters of all consumers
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

	if p.Stored.Waiting > 0 && s.unprocessed() <= maxRead { // a search in a large backlog may take seconds
		p.Retrying, err = c.retrying(ctx, name)
	}

	return p, err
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

// changeConsumer returns an action on the consumer in the form. It leads back to the overview, or to the consumer's
// page if the form was submitted from there.
func changeConsumer(do func(c *console, r *http.Request, consumer string) error) action {
	return func(c *console, r *http.Request) (string, error) {
		consumer := r.PostFormValue("consumer")

		err := do(c, r, consumer)
		if errors.Is(err, inbox.ErrNoConsumer) {
			err = problem{http.StatusBadRequest, "Nothing was changed", "The form names no consumer."}
		} else if errors.Is(err, inbox.ErrNotPausable) {
			err = problem{
				http.StatusConflict, "Nothing was paused",
				"The consumer runs under the middleware alone. Stop the service instead, " +
					"or use Inbox.AddHandler (see docs/dead-letters.md).",
			}
		}

		if r.PostFormValue("from") == "consumer" {
			return "consumer?name=" + url.QueryEscape(consumer), err
		}

		return "./", err
	}
}

func (c *console) pause(r *http.Request, consumer string) error {
	a, err := c.attribution(r)
	if err != nil {
		return err
	}

	return c.ib.PauseAs(r.Context(), a, consumer)
}

func (c *console) resume(r *http.Request, consumer string) error {
	return c.ib.Resume(r.Context(), consumer)
}

// markAs returns a change that sets or removes a consumer's mark.
func markAs(mark inbox.ConsumerMark) func(c *console, r *http.Request, consumer string) error {
	return func(c *console, r *http.Request, consumer string) error {
		a, err := c.attribution(r)
		if err != nil {
			return err
		}

		return c.ib.MarkConsumer(r.Context(), consumer, mark, a)
	}
}
