package console

import (
	"cmp"
	"net/http"
	"net/url"
	"path"

	"github.com/watermill-inbox/inbox"
)

// conflict is the refusal of a form whose page is outdated.
type conflict struct {
	problem
	Changes  []change
	Consumer string     // the consumer whose pause or mark has changed
	Holders  holderList // of the events that the form has erased before the conflict
	Back     string     // the URL of the current form
}

// change says what has happened to an event since a form's page was read.
type change struct {
	inbox.Entry
	What string // a predicate, such as "was edited"
}

// errChanged mentions a double click, because its two requests may reach different processes.
var errChanged = problem{
	http.StatusConflict, "The state has changed since you opened the page",
	"This request has changed nothing. If you clicked twice, the first click may have made the change. " +
		"Review the current state before you try again.",
}

var errInHandler = problem{
	http.StatusConflict, "An event or its letter is in a handler",
	"This request has changed nothing. Try again when the handler has returned.",
}

// describeChange says how an event differs from its stamp, which has the phase shown.
func describeChange(shown phase, e inbox.Entry) string {
	switch now := phaseOf(e); {
	case shown == "":
		return "is a new letter with the id of an event in the form"
	case now == phaseUnrecorded:
		return "is no longer on record"
	case e.Erasure != nil:
		return "was erased"
	case e.Resolution != nil:
		return "was " + string(e.Resolution.Kind)
	case now == phaseDead && shown == phaseDead:
		return "was attempted again, and is a dead letter again"
	case now == phaseDead:
		return "has become a dead letter"
	case now == phaseFinished && shown == phaseUnpublished:
		return "has had its messages published"
	case shown == phaseDead && now != phaseFinished:
		return "was requeued"
	case isHandled(e):
		return "was handled"
	case len(e.Edits) > 0:
		return "was edited and requeued"
	case !lastRequeue(e).IsZero():
		return "was requeued"
	default:
		return "has arrived anew"
	}
}

// draft is what a user had entered into a refused form. The link back to the form carries it.
type draft struct {
	Form   string // the form's field "form" or, by default, its action
	Reason string
}

func draftOf(r *http.Request) draft {
	query := r.URL.Query()

	return draft{Form: query.Get("form"), Reason: query.Get("reason")}
}

// backTo returns the URL of a page, on which the request's form is open and has its reason.
func backTo(r *http.Request, page string, query url.Values) string {
	query.Set("form", cmp.Or(r.PostFormValue("form"), path.Base(r.URL.Path)))

	if reason := r.PostFormValue("reason"); reason != "" {
		query.Set("reason", reason)
	}

	return page + "?" + query.Encode()
}
