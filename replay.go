package inbox

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Choice says what [Inbox.ForgetWindow] does with a kind of data. There is no default: without a choice, a window that has
// such data is refused with [ErrUndecided].
type Choice string

// The choices.
const (
	ChoiceKeep   = Choice(operator.Keep)
	ChoiceDelete = Choice(operator.Delete)
)

// Window selects the events that a consumer has handled in a period, for [Inbox.ForgetWindow]. A handled event has the time
// at which its transaction began, and an unfinished event the time at which it was received.
type Window struct {
	// Consumer is required.
	Consumer string
	// Source selects the events of one source, usually a topic. The default is all sources.
	Source string
	// Since is the inclusive start, by the database's clock. Either Since or All is required.
	Since time.Time
	// All lets the window begin with the consumer's oldest record.
	All bool
	// Until is the exclusive end. The default and the latest end is the start of the call.
	Until time.Time

	// Unfinished decides about stored messages, and dead letters that block their key. If they are kept, they run before
	// the replayed events. If they are deleted, they run in their place, but are lost unless the replay brings them.
	// Unpublished outputs, leased or edited messages, and messages outside the window are never deleted: let them finish,
	// or keep them. The choice is also needed for the messages that were received before Since.
	Unfinished Choice
	// Results decides about the results of [Once]. If they are deleted, the replay repeats the calls. If they are kept, it
	// skips the functions that have saved them, with any write in these functions. Kept results expire one retention after
	// their call, and a second call cannot delete them before the replay.
	Results Choice

	// CountOnly makes ForgetWindow change nothing, and report what it would forget.
	CountOnly bool
	// Progress gets the counts so far after each batch. It may be nil.
	Progress func(Forgotten)
	// Selected gets each event that is forgotten or would be, in no particular order and without its message. It may be nil.
	Selected func(Entry)
	// KeptEdit gets each handled event that stays on record because it was edited. It may be nil.
	KeptEdit func(Entry)
}

// Forgotten counts the events of a [Window].
type Forgotten struct {
	// Until is the end that the window has had.
	Until time.Time
	// Undecided is set only by a count. It is the [ErrUndecided] with which the window would be refused, or nil.
	Undecided error
	// Events is the number of forgotten events.
	Events int64
	// WithResults counts the events to which [Window].Results applies.
	WithResults int64

	// The events of the following fields stay on record, so a replay skips them.

	// Stored counts the events whose stored messages wait for a handler, or block their key as dead letters.
	Stored int64
	// Dead counts the other dead letters.
	Dead int64
	// Unpublished counts the handled events whose messages wait to be published.
	Unpublished int64
	// Resolved counts the events that were erased, or were given up before they were handled.
	Resolved int64
	// Edited counts the handled events whose payload was edited. A replay would bring the payload from before the edit.
	Edited int64
}

// ForgetWindow deletes the records of a window's events, so that a replay of the topic runs these events again, and skips
// all others. Their handlers then repeat their writes and messages. After the replay has begun, another call with an open
// end would forget the replayed events too.
//
// Stop the consumer first. Each batch commits separately, so the result counts what was deleted even after an error, and
// another call completes the work. The call reads all records whose ids contain a time, and the period's other records.
//
// See https://github.com/watermill-inbox/inbox/blob/main/docs/replay.md for the steps of a replay.
func (ib *Inbox) ForgetWindow(ctx context.Context, w Window) (Forgotten, error) {
	if err := w.check(); err != nil {
		return Forgotten{}, fmt.Errorf("inbox: ForgetWindow: %w", err)
	}

	pass := &operator.Forgetting{
		Unfinished: operator.Choice(w.Unfinished), Results: operator.Choice(w.Results), CountOnly: w.CountOnly,
		Selected: forEntries(w.Selected), KeptEdit: forEntries(w.KeptEdit),
	}
	pass.Window = operator.Window{Consumer: identity.Printable(w.Consumer), Source: identity.Printable(w.Source), Until: math.MaxInt64}

	if !w.Since.IsZero() {
		pass.Since = store.Time(max(w.Since.UnixMicro(), 0))
	}

	if !w.Until.IsZero() {
		pass.Until = store.Time(max(w.Until.UnixMicro(), 0))
	}

	pass.Progress = func() {
		if w.Progress != nil {
			w.Progress(forgottenOf(pass))
		}
	}

	if err := operator.For(ib.db).ForgetWindow(ctx, pass); err != nil {
		return forgottenOf(pass), fmt.Errorf("inbox: forgetting the events of %q: %w", pass.Consumer, err)
	}

	return forgottenOf(pass), nil
}

// forEntries adapts a callback that may be nil.
func forEntries(callback func(Entry)) func(operator.Entry) {
	return func(e operator.Entry) {
		if callback != nil {
			callback(entryOf(e))
		}
	}
}

func (w Window) check() error {
	choices := []Choice{"", ChoiceKeep, ChoiceDelete}

	switch {
	case !slices.Contains(choices, w.Unfinished), !slices.Contains(choices, w.Results):
		return fmt.Errorf("the choices are %q and %q, but each must be keep, delete or empty", w.Unfinished, w.Results)
	case w.Consumer == "":
		return ErrNoConsumer
	case w.Since.IsZero() != w.All:
		return errors.New("the window needs either Since or All")
	case !w.Until.IsZero() && !w.Since.Before(w.Until):
		return fmt.Errorf("the window ends at %s, which is not after its start", w.Until.Format(time.RFC3339))
	case len(w.Consumer) > identity.MaxPrintable || len(w.Source) > identity.MaxPrintable:
		return fmt.Errorf("the table has only %d bytes of a name, which other events may share; use Forget", identity.MaxPrintable)
	default:
		return nil
	}
}

func forgottenOf(f *operator.Forgetting) Forgotten {
	result := Forgotten{
		Until: f.Until.Time(), Events: f.Events, WithResults: f.WithResults,
		Stored: f.Stored, Dead: f.Dead, Unpublished: f.Unpublished, Resolved: f.Resolved, Edited: f.Edited,
	}
	if f.CountOnly {
		result.Undecided = f.Refusal()
	}

	return result
}
