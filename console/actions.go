package console

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// action handles a submitted form, and returns the relative URL to which the browser is redirected. If it returns an
// error, the user sees that error instead, and next is ignored.
type action func(c *console, r *http.Request) (next string, err error)

// guardedAction is an action with the permission that it needs.
type guardedAction struct {
	needs permission
	run   action
}

// actions maps the last element of a form's path to its action.
var actions = map[string]guardedAction{
	"requeue":        {mayChange, decide(requeued, requeue)},
	"discard":        {mayChange, decide(discarded, resolveAs(inbox.ResolutionDiscarded))},
	"pause":          {mayChange, changeConsumer((*console).pause)},
	"resume":         {mayChange, changeConsumer((*console).resume)},
	"retire":         {mayChange, changeConsumer(markAs(inbox.MarkRetired))},
	"scale-to-zero":  {mayChange, changeConsumer(markAs(inbox.MarkScalesToZero))},
	"unmark":         {mayChange, changeConsumer(markAs(inbox.MarkNone))},
	"requeue-edited": {mayEdit, (*console).requeueEdited},
	"cancel":         {mayCancel, decide(cancelled, resolveAs(inbox.ResolutionCancelled))},
	"erase":          {mayErase, decide(erased, erase)},

	"requeue-collisions": {mayChange, decide(requeued, requeueCollisions)},
	"pause-and-return":   {mayChange, (*console).pauseAndReturn},
}

// runAction runs an authorized action, and redirects to a page that shows the result and can be reloaded.
func (c *console) runAction(w http.ResponseWriter, r *http.Request, do guardedAction) {
	if !c.allows(r, do.needs) {
		c.answerProblem(w, r, errForbidden)

		return
	}

	if r.ParseForm() != nil {
		c.answerProblem(w, r, errIncomplete)

		return
	}

	next, err := c.submissions.runOnce(r, func() (string, error) {
		// A second click abandons this request, and waits for its result.
		ctx, cancel := limitAction(context.WithoutCancel(r.Context()))
		defer cancel()

		next, err := do.run(c, r.WithContext(ctx))

		return next, explainTimeout(ctx, err)
	})
	if err != nil {
		c.answerProblem(w, r, err)

		return
	}

	status := http.StatusSeeOther
	if isReturn(r) { // the browser sends the draft on to the page
		status = http.StatusTemporaryRedirect
	}

	// http.Redirect would make the path absolute, without the part that http.StripPrefix has removed.
	w.Header().Set("Location", next)
	w.WriteHeader(status)
}

var errIncomplete = problem{http.StatusBadRequest, "Nothing was changed", "The form is incomplete or too large."}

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

// These query parameters tell the next page how many events a decision has changed, as in "?requeued=3".
const (
	requeued  = "requeued"
	discarded = "discarded"
	edited    = "edited"
	cancelled = "cancelled"
	erased    = "erased"
)

// doneText describes the result of the previous action, which the redirect has passed on.
func doneText(r *http.Request) string {
	if paused := r.PostForm["busy"]; len(paused) > 0 {
		return "Paused " + strings.Join(paused, ", ") + ". Resume on the page “Consumers” when you are done."
	}

	for _, done := range []string{requeued, discarded, edited, cancelled, erased} {
		n, err := strconv.ParseInt(r.FormValue(done), 10, 64)
		if err != nil || n <= 0 {
			continue
		}

		if done == edited {
			done = "edited and requeued"
		}

		return events(n) + " " + done + "."
	}

	return ""
}
