package console

import (
	"net/http"

	"github.com/watermill-inbox/inbox"
)

// conflict is the refusal of a form whose page is outdated.
type conflict struct {
	problem
	Changes  []change   // up to maxListed
	More     int64      // the number of further changes
	Busy     []string   // the consumers whose attempts keep the form from its events, unless they are paused
	Consumer string     // the consumer whose pause or mark has changed
	Holders  holderList // of the events that the form has erased before the conflict
	Back     string     // the URL of the page with the current form
	Draft    draft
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
	var with string
	if len(e.Edits) > 0 { // the outcome is not that of the delivered payload
		with = " with an edited payload"
	}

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
		return "was attempted again" + with + ", and is a dead letter again"
	case now == phaseDead:
		return "has become a dead letter"
	case now == phaseFinished && shown == phaseUnpublished:
		return "has had its messages published"
	case shown == phaseDead && now != phaseFinished:
		return "was requeued" + with
	case isHandled(e):
		return "was handled" + with
	case len(e.Edits) > 0 || !lastRequeue(e).IsZero():
		return "was requeued" + with
	default:
		return "has arrived anew"
	}
}

// draft is what a user had entered into a refused form. A reason may have personal data, and proxies log URLs, so the
// way back to the form is a POST request to its page, with the draft in its body.
type draft struct {
	Form   string // the form's field "form", which is unique within a page
	Reason string
}

// returnedDraft returns the draft that the request brings back to a page. Its fields have names of their own, so that
// a pause on the way does not take the reason for its own.
func returnedDraft(r *http.Request) draft {
	return draft{Form: r.PostFormValue("draft-form"), Reason: r.PostFormValue("draft-reason")}
}

// isReturn reports whether a POST request is the way back from a conflict.
func isReturn(r *http.Request) bool { return r.ParseForm() == nil && r.PostForm.Has("draft-form") }
