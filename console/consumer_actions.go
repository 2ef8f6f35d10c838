package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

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

	current, isPaused, err := c.pauseOf(r.Context(), consumer)
	if err != nil {
		return err
	}

	if !isPaused {
		return c.ib.PauseAs(r.Context(), a, consumer)
	}

	if current.By == a.By && current.Reason == a.Reason {
		return nil
	}

	return otherPause("The consumer is already paused", current)
}

// resume ends the pause that the user's page has shown. The field "pause" has the time at which that pause was set.
func (c *console) resume(r *http.Request, consumer string) error {
	current, isPaused, err := c.pauseOf(r.Context(), consumer)
	if err != nil {
		return err
	}

	shown := parseUnixMicro(r.PostFormValue("pause"))
	if isPaused && !shown.IsZero() && current.At.UnixMicro() != shown.UnixMicro() {
		return otherPause("The consumer was paused again", current)
	}

	return c.ib.Resume(r.Context(), consumer)
}

func (c *console) pauseOf(ctx context.Context, consumer string) (pause inbox.Attribution, isPaused bool, err error) {
	record, isPaused, err := bridge.PauseOf(ctx, c.ib, consumer)

	return inbox.Attribution(record), isPaused, err
}

// otherPause is the refusal to replace or end a pause that the user has not seen.
func otherPause(title string, pause inbox.Attribution) problem {
	text := "That pause stays as it is."
	if pause.By != "" {
		text += " It was set by " + pause.By + "."
	}

	if pause.Reason != "" {
		text += " Its reason: " + pause.Reason
	}

	return problem{http.StatusConflict, title, text}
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
