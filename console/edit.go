package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// editPage is the form for a dead letter's payload.
type editPage struct {
	inbox.Entry
	Text     string
	Reason   string // the reason that the user entered for a refused edit
	Indented bool   // Text is compact JSON that was indented
	Obstacle string // why a browser cannot edit the payload

	Refusal  problem // why the submitted Text was not saved
	CanForce bool
	Outdated bool // the dead letter has changed, so Text is only shown for copying
	Copied   bool // the dead letter has a poison copy
}

// Change says why the form is outdated.
func (p editPage) Change() string { return describeChange(phaseDead, p.Entry) }

// refusedEdit is an error that returns the form to the user, so that their text is not lost.
type refusedEdit struct{ page editPage }

func (e *refusedEdit) Error() string { return e.page.Refusal.Title }

// edit reads the form for a dead letter's payload. The form is submitted to requeueEdited.
//
// A browser's text area does not return every payload byte for byte. editObstacle finds the payloads that it would
// damage, which cannot be edited here. For the other payloads, editableText prepares the text, and restoreFormat undoes
// that preparation and the browser's changes.
func (c *console) edit(ctx context.Context, r *http.Request) (any, error) {
	if !c.allows(r, mayEdit) {
		return nil, errForbidden
	}

	e, err := c.entryByKey(ctx, r.FormValue("key"))
	if err != nil {
		return nil, err
	}

	if e.State != inbox.StateDead || e.Message == nil {
		return nil, problem{
			http.StatusConflict, "This event cannot be edited",
			"Only a dead letter with a readable message can be edited.",
		}
	}

	if isHandled(e) {
		return nil, errHandled
	}

	if e.Refused {
		return nil, problem{
			http.StatusConflict, "This event cannot be edited",
			"Nothing runs the letter of a refused event.",
		}
	}

	undispatchable, err := c.findUndispatchable(ctx, e)
	if err != nil {
		return nil, err
	}

	if len(undispatchable) > 0 {
		return nil, errNoSubscriber
	}

	p := editPage{
		Entry:    e,
		Reason:   returnedDraft(r).Reason,
		Obstacle: editObstacle(e.Message.Payload),
		Copied:   len(c.findCopied(ctx, e)) > 0,
	}
	if p.Obstacle == "" {
		p.Text, p.Indented = editableText(e.Message.Payload)
	}

	return p, nil
}

func (c *console) entryByKey(ctx context.Context, text string) (inbox.Entry, error) {
	key, ok := parseKey(text)
	if !ok {
		return inbox.Entry{}, errNoKey
	}

	for e, err := range c.ib.Entries(ctx, inbox.Filter{Keys: []inbox.Key{key}}) {
		return e, err
	}

	return inbox.Entry{Key: key}, errNotOnRecord
}

var errNotOnRecord = problem{http.StatusNotFound, "Not on record", "No event has this key."}

// editObstacle returns why a text area would hide or alter part of a payload, or "" if the payload survives it byte for
// byte.
func editObstacle(payload []byte) string {
	if len(payload) > maxShown {
		return "is larger than " + size(maxShown)
	}

	text := string(payload)

	switch crlf := strings.Count(text, "\r\n"); {
	case bridge.EscapeLines(text) != text:
		return "is binary or contains invisible characters"
	case crlf > 0 && crlf != strings.Count(text, "\n"):
		return "has mixed line endings"
	default:
		return ""
	}
}

// editableText indents JSON if compacting it restores the exact bytes. It returns any other payload unchanged.
func editableText(payload []byte) (text string, indented bool) {
	var compact, wide bytes.Buffer
	if json.Compact(&compact, payload) == nil && bytes.Equal(compact.Bytes(), payload) &&
		staysSmallIfIndented(payload) && json.Indent(&wide, payload, "", "  ") == nil {
		return wide.String(), true
	}

	return string(payload), false
}

// restoreFormat undoes the indentation of editableText, and the browser's conversion of line endings to CRLF.
func restoreFormat(text string, original []byte) []byte {
	var compact bytes.Buffer
	if _, indented := editableText(original); indented && json.Compact(&compact, []byte(text)) == nil {
		return compact.Bytes()
	}

	text = strings.ReplaceAll(text, "\r\n", "\n")
	if bytes.Contains(original, []byte("\r\n")) {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}

	return []byte(text)
}

// requeueEdited requeues a dead letter with the payload from the form. Whatever prevents that, the error is a
// refusedEdit.
func (c *console) requeueEdited(r *http.Request) (string, error) {
	if !r.PostForm.Has("payload") {
		return "", errIncomplete
	}

	key, ok := parseKey(r.PostFormValue("key"))
	if !ok {
		return "", errNoKey
	}

	p := editPage{
		Entry:  inbox.Entry{Key: key, Revision: r.PostFormValue("revision")},
		Text:   r.PostFormValue("payload"),
		Reason: r.PostFormValue("reason"),
	}

	err := c.saveEdit(r, &p)
	if err != nil {
		p.Refusal = problemOf(explainTimeout(r.Context(), explainNoSubscriber(err)))

		return "", &refusedEdit{p}
	}

	return eventURLAfterAction(key, url.Values{edited: {"1"}}), nil
}

// saveEdit requeues a dead letter with the text of p, and adds to p what it learns about the dead letter. It refuses if
// the dead letter has changed since the form was opened, or if the new payload is unchanged or looks like a mistake.
func (c *console) saveEdit(r *http.Request, p *editPage) error {
	a, err := c.attribution(r)
	if err != nil {
		return err
	}

	e, err := c.entryByKey(r.Context(), p.Key.String())
	if err != nil && !errors.Is(err, errNotOnRecord) {
		return err
	}

	p.Outdated = e.State != inbox.StateDead || e.Message == nil || e.Revision != p.Revision
	p.Entry = e

	if p.Outdated {
		return errChanged
	}

	if isHandled(e) {
		return errHandled
	}

	payload := restoreFormat(p.Text, e.Message.Payload)
	mistake := bridge.CheckEdit(e.Message.Payload, payload)
	p.Obstacle = editObstacle(e.Message.Payload)

	switch {
	case p.Obstacle != "":
		return notSaved("the payload " + p.Obstacle)
	case bytes.Equal(payload, e.Message.Payload):
		return notSaved("the payload is unchanged")
	case bridge.EscapeLines(p.Text) != p.Text:
		return notSaved("your text contained invisible characters, which now appear below as escape sequences")
	case mistake != nil && r.PostFormValue("force") == "":
		p.CanForce = true

		return notSaved(mistake.Error())
	}

	err = c.ib.RequeueEditedAs(r.Context(), a, e.Key, e.Revision, payload)
	if errors.Is(err, inbox.ErrChanged) {
		p.Outdated = true

		return errChanged
	}

	return err
}

func notSaved(why string) problem {
	return problem{http.StatusUnprocessableEntity, "Not saved", why + "."}
}

var errHandled = problem{
	http.StatusConflict, "This event cannot be edited",
	"Its handler has succeeded, and only its messages are unpublished. Requeue the event to publish them again.",
}
