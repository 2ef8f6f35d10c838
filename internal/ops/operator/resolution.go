package operator

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A resolution records that an event was given up (discarded, cancelled or expired), erased or edited: when, by whom
// and why. Giving an event up deletes its message, so the resolution also keeps the message's attempts and last error.
// An action writes resolutions with recordResolutions or recordEdit, and AddResolutions reads them back into entries.
//
// A resolution is stored as a step, which is a named value that is kept with an event, like the result of an
// inbox.Once. As a step, it needs no migration, costs handled events nothing, and is purged, copied, forgotten and
// erased with its event like any other step.

// resolutionPrefix begins the name of a step that holds a resolution. The tab keeps the name apart from the printable
// names of handlers' steps.
const resolutionPrefix = "\tresolved: "

// resolutionStart begins the JSON of every resolution, so a search for this text finds the events that have one.
const resolutionStart = `{"kind":"`

// Decision says who takes an action, and why. Both texts are printable.
type Decision struct {
	By, Reason string
	Unrecorded bool // store no resolution, because the role lacks the privilege; see ErrUnrecorded
}

// ErrUnrecorded wraps the error of a role that may not store resolutions. The transaction has changed nothing.
var ErrUnrecorded = errors.New("the resolution could not be stored")

// stepsPerStatement keeps a statement within the packet size of old MySQL servers.
const stepsPerStatement = 50

// recordResolutions records an action on events, given their entries from before the action.
func (o *Operator) recordResolutions(
	ctx context.Context, tx *store.Tx, entries []Entry, kind wire.ResolutionKind, d Decision,
) error {
	if len(entries) == 0 || d.Unrecorded {
		return nil
	}

	now, err := o.db.Upkeep.Clock(ctx, tx)
	if err != nil {
		return err
	}

	var steps []EventStep

	for _, e := range entries {
		for _, r := range d.resolutionsOf(e, kind, now.Time()) {
			steps = append(steps, EventStep{e.Key, stepOf(r)})
		}
	}

	for chunk := range slices.Chunk(steps, stepsPerStatement) {
		err := o.KeepSteps(ctx, tx, chunk)
		if o.db.Engine.ClassifyError(err) == store.Forbidden {
			return fmt.Errorf("%w: %w", ErrUnrecorded, err)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// resolutionsOf returns the resolutions to store for an action on an event at the time now. Usually that is one new
// resolution.
//
// An erasure is the exception. It has deleted all steps of the event, so an earlier resolution that gave the event up
// must be stored again, and resolutionsOf returns it too. Neither resolution has the last error, which is erased.
func (d Decision) resolutionsOf(e Entry, kind wire.ResolutionKind, now time.Time) []wire.Resolution {
	r := wire.Resolution{Kind: kind, At: now, By: d.By, Reason: d.Reason, Attempts: e.Attempts}

	// If the handler has already succeeded, the action gives up only the outputs that still wait to be published.
	r.Handled = !e.ProcessedAt.IsZero() && (e.IsStored || !e.UnpublishedSince.IsZero())

	if now.Before(e.ReceivedAt) { // the clock has gone back
		r.At = e.ReceivedAt // decodeResolution would ignore an earlier time
	}

	if kind != wire.Erased {
		r.LastError = e.LastError

		return []wire.Resolution{r}
	}

	// The erasure of a finished event gives nothing up, see addResolution.
	r.Finished = !e.IsStored && !e.ProcessedAt.IsZero()
	r.OfRefusal = MarksRefusal(e.LastError)

	if e.Erasure != nil { // a repeated erasure keeps the record of the first
		r = *e.Erasure
	}

	// If an erasure has given the event up, addResolution has put the same pointer into both fields.
	givenUpByOtherAction := e.Resolution != nil && e.Resolution != e.Erasure
	if !givenUpByOtherAction {
		return []wire.Resolution{r}
	}

	earlier := *e.Resolution
	earlier.LastError = ""

	return []wire.Resolution{earlier, r}
}

// recordEdit records an edit of an event's payload, and returns its time. The resolution is marked as Finished,
// because an edit does not give the event up.
func (o *Operator) recordEdit(ctx context.Context, tx *store.Tx, e Entry, d Decision) (time.Time, error) {
	now, err := o.db.Upkeep.Clock(ctx, tx)
	if err != nil {
		return time.Time{}, err
	}

	r := wire.Resolution{Kind: wire.PayloadEdited, At: now.Time(), By: d.By, Reason: d.Reason, Finished: true}
	if r.At.Before(e.ReceivedAt) { // the clock has gone back, after a failover for example
		r.At = e.ReceivedAt
	}

	return r.At, o.KeepSteps(ctx, tx, []EventStep{{e.Key, stepOf(r)}})
}

// stepOf returns the step that stores a resolution. It escapes as little as possible, so that a search finds the last
// error's text.
func stepOf(r wire.Resolution) store.Step {
	var encoded bytes.Buffer

	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(r) // cannot fail before the year 10000

	return store.Step{
		Name:   fmt.Sprintf("%s%s at %s", resolutionPrefix, r.Kind, r.At.Format(time.RFC3339Nano)),
		Result: encoded.Bytes(),
	}
}

// AddResolutions adds the resolutions to the entries of processed events. It costs no statement if no event is
// processed.
func (o *Operator) AddResolutions(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.State == stateProcessed })
	if len(keys) == 0 {
		return nil
	}

	steps, err := o.StepsWithPrefix(ctx, tx, keys, resolutionPrefix)
	for _, s := range steps {
		byKey[s.Key].addResolution(s.Result)
	}

	return err
}

// addResolution puts a stored resolution into the entry: an erasure into e.Erasure, and an action that has given the
// event up into e.Resolution. An erasure of an unfinished event is both.
func (e *Entry) addResolution(encoded []byte) {
	r, ok := e.decodeResolution(encoded)
	if !ok {
		return
	}

	if r.Kind == wire.Erased {
		e.Erasure = r
	}

	if !r.Finished { // the event was unfinished, so this action has given it up
		e.Resolution = r
		e.Attempts = r.Attempts
		e.LastError = r.LastError
	}
}

// Edits returns the records of edits among the event's steps, oldest first.
func (e Entry) Edits(steps []store.Step) (edits []wire.Resolution) {
	for _, s := range steps {
		if !strings.HasPrefix(s.Name, resolutionPrefix) {
			continue
		}

		if r, ok := e.decodeResolution(s.Result); ok && r.Kind == wire.PayloadEdited {
			edits = append(edits, *r)
		}
	}

	slices.SortFunc(edits, func(a, b wire.Resolution) int { return a.At.Compare(b.At) })

	return edits
}

// decodeResolution decodes a resolution. It reports false if the resolution is damaged or older than the event's
// record. An older resolution belongs to a previous record, since steps outlive a dropped partition for a while.
func (e Entry) decodeResolution(encoded []byte) (r *wire.Resolution, ok bool) {
	const rounding = time.Millisecond // times lose this much precision when they are copied to SQLite

	r = new(wire.Resolution)
	err := json.Unmarshal(encoded, r)

	return r, err == nil && !r.At.Add(rounding).Before(e.ReceivedAt)
}

// EventStep is a step with the key of its event.
type EventStep struct {
	Key identity.Key
	store.Step
}

// ScanEventStep reads the columns key, name and result.
func ScanEventStep(rows *sql.Rows, s *EventStep) error { return rows.Scan(&s.Key, &s.Name, &s.Result) }

// IsInternal reports whether the inbox, and not a handler, has stored a step.
func IsInternal(s store.Step) bool { return strings.HasPrefix(s.Name, "\t") }
