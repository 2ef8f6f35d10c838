package console

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// action changes something, and returns where the browser goes next.
type action func(c *console, r *http.Request) (next string, err error)

// guardedAction is an action with the permission that it needs.
type guardedAction struct {
	needs permission
	run   action
}

// actions maps the last element of a form's path to its action.
var actions = map[string]guardedAction{
	"requeue":        {mayChange, requeueOrDiscard(requeued, requeue)},
	"discard":        {mayChange, requeueOrDiscard(discarded, resolveAs(inbox.ResolutionDiscarded))},
	"pause":          {mayChange, changeConsumer((*console).pause)},
	"resume":         {mayChange, changeConsumer((*console).resume)},
	"retire":         {mayChange, changeConsumer(markAs(inbox.MarkRetired))},
	"scale-to-zero":  {mayChange, changeConsumer(markAs(inbox.MarkScalesToZero))},
	"unmark":         {mayChange, changeConsumer(markAs(inbox.MarkNone))},
	"requeue-edited": {mayEdit, (*console).requeueEdited},
	"cancel":         {mayCancel, cancelOrErase(cancelled, resolveAs(inbox.ResolutionCancelled))},
	"erase":          {mayErase, cancelOrErase(erased, resolveAs(inbox.ResolutionErased))},
}

// runAction runs an authorized action, and redirects to a page that shows the result and can be reloaded.
func (c *console) runAction(w http.ResponseWriter, r *http.Request, do guardedAction) {
	if !c.allows(r, do.needs) {
		c.answerProblem(w, r, errForbidden)

		return
	}

	next, err := do.run(c, r)
	if err != nil {
		c.answerProblem(w, r, err)

		return
	}

	// http.Redirect would make the path absolute, without the part that http.StripPrefix has removed.
	w.Header().Set("Location", next)
	w.WriteHeader(http.StatusSeeOther)
}

// These query parameters tell the next page how many events a decision has changed, as in "?requeued=3".
const (
	requeued  = "requeued"
	discarded = "discarded"
	edited    = "edited"
	cancelled = "cancelled"
	erased    = "erased"
)

// decision changes the events with these keys, and returns how many it has changed.
type decision func(c *console, r *http.Request, keys ...inbox.Key) (int64, error)

func requeue(c *console, r *http.Request, keys ...inbox.Key) (int64, error) {
	return c.ib.Requeue(r.Context(), keys...)
}

// resolveAs returns a decision that is recorded with the request's user and the reason in its form.
func resolveAs(kind inbox.ResolutionKind) decision {
	return func(c *console, r *http.Request, keys ...inbox.Key) (int64, error) {
		a, err := c.attribution(r)
		if err != nil {
			return 0, err
		}

		return c.ib.Resolve(r.Context(), inbox.Resolution{Kind: kind, By: a.By, Reason: a.Reason}, keys...)
	}
}

// attribution returns the request's user and the reason in its form.
func (c *console) attribution(r *http.Request) (inbox.Attribution, error) {
	a := inbox.Attribution{Reason: strings.TrimSpace(r.PostFormValue("reason"))}
	if len(a.Reason) > inbox.MaxReason {
		return a, problem{
			http.StatusBadRequest, "Nothing was changed",
			fmt.Sprintf("The reason is longer than %d bytes.", inbox.MaxReason),
		}
	}

	if c.user != nil {
		a.By = c.user(r)
	}

	return a, nil
}

// requeueOrDiscard returns an action that applies a decision to what the form names: the matches of a search ("keys"),
// one event ("key"), or a [group] of dead letters. done is the query parameter that reports the result.
func requeueOrDiscard(done string, do decision) action {
	return func(c *console, r *http.Request) (string, error) {
		if r.PostFormValue("keys") != "" {
			return c.decideSelection(r, done, do)
		}

		until := parseUnixMicro(r.PostFormValue("until"))

		if key, ok := parseKey(r.PostFormValue("key")); ok {
			if err := c.checkUnchanged(r.Context(), key, until); err != nil {
				return "", err
			}

			n, err := do(c, r, key)

			return eventURLAfterAction(key, done, n), err
		}

		keys, err := c.keysOfGroup(r, until)
		if err != nil {
			return "", err
		}

		n, err := do(c, r, keys...) // a single call keeps the order within each ordering key

		return fmt.Sprintf("dead?%s=%d", done, n), err
	}
}

var errNoKey = problem{http.StatusBadRequest, "Nothing was changed", "The request has no valid key."}

// cancelOrErase returns an action that applies a decision to what the form names: the matches of a search ("keys"), or
// one event ("key"). done is the query parameter that reports the result.
func cancelOrErase(done string, do decision) action {
	return func(c *console, r *http.Request) (string, error) {
		if r.PostFormValue("keys") != "" {
			return c.decideSelection(r, done, do)
		}

		key, ok := parseKey(r.PostFormValue("key"))
		if !ok {
			return "", errNoKey
		}

		n, err := do(c, r, key)
		if errors.Is(err, inbox.ErrInFlight) {
			err = problem{
				http.StatusConflict, "The event is in a handler",
				"It was not " + done + ". Try again when the handler has returned.",
			}
		}

		return eventURLAfterAction(key, done, n), err
	}
}

// eventURLAfterAction returns the URL of an event's page that reports an action and reloads until the outcome is known.
func eventURLAfterAction(key inbox.Key, done string, n int64) string {
	return fmt.Sprintf("event?id=%s&%s=%d&follow=%d", key, done, n, maxReloads)
}

// checkUnchanged returns an error if a dead letter has failed again since the user's page was rendered, either in its
// handler or in publishing its outputs. until is the DeadAt that the page showed.
func (c *console) checkUnchanged(ctx context.Context, key inbox.Key, until time.Time) error {
	if until.IsZero() { // the event was not a dead letter when its page was made
		return nil
	}

	found, err := collect(c.ib.Entries(ctx, inbox.Filter{Keys: []inbox.Key{key}, WithoutPayloads: true}))
	if err != nil || len(found) == 0 {
		return err
	}

	e := found[0]
	failedToPublish := e.DeadAt.IsZero() && !e.UnpublishedSince.IsZero()
	if e.DeadAt.After(until) || failedToPublish {
		return problem{
			http.StatusConflict, "Nothing was changed",
			"The event has failed again since you opened the page. Review its new error first.",
		}
	}

	return nil
}

// keysOfGroup returns the keys of the group that the form names, limited to the dead letters that the page has counted.
// The user has not seen older or newer dead letters, and a newer dead letter may be a requeued event that has failed
// again.
func (c *console) keysOfGroup(r *http.Request, until time.Time) (keys []inbox.Key, err error) {
	id := r.PostFormValue("group")
	since := parseUnixMicro(r.PostFormValue("since"))
	count, _ := strconv.Atoi(r.PostFormValue("count"))

	if id == "" || since.IsZero() || until.IsZero() || count <= 0 {
		return nil, problem{http.StatusBadRequest, "Nothing was changed", "The form names no event or group."}
	}

	for e, err := range c.newestDeadLetters(r.Context(), until) {
		if err != nil {
			return nil, err
		}

		// Many dead letters may have the same DeadAt, so since alone does not tell where the page has stopped counting.
		if e.DeadAt.Before(since) || len(keys) == count {
			break
		}

		if groupOf(e).ID() == id {
			keys = append(keys, e.Key)
		}
	}

	return keys, nil
}

// newestDeadLetters iterates over dead letters, the newest first. If from is set, it skips those with a later DeadAt.
func (c *console) newestDeadLetters(ctx context.Context, from time.Time) iter.Seq2[inbox.Entry, error] {
	f := inbox.Filter{State: inbox.StateDead, Newest: true, Brief: true}
	if !from.IsZero() {
		f.OlderThan = max(time.Since(from), 0) // from is on the database's clock, which may be ahead of the local clock
	}

	return func(yield func(inbox.Entry, error) bool) {
		for e, err := range c.ib.Entries(ctx, f) {
			if err == nil && !from.IsZero() && e.DeadAt.After(from) {
				continue
			}

			if !yield(e, err) {
				return
			}
		}
	}
}

// doneText describes the result of the previous action, which the redirect has put into the query string.
func doneText(r *http.Request) string {
	for _, done := range []string{requeued, discarded, edited, cancelled, erased} {
		n, err := strconv.ParseInt(r.FormValue(done), 10, 64)
		if err != nil || n < 0 {
			continue
		}

		if done == edited {
			done = "edited and requeued"
		}

		if n == 0 {
			return fmt.Sprintf("Nothing was %s: the state has changed since you opened the page.", done)
		}

		return events(n) + " " + done + "."
	}

	return ""
}
