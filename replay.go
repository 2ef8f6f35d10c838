package inbox

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Window selects the events that a consumer has handled in a period, for [Inbox.ForgetWindow].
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

	// CountOnly makes ForgetWindow change nothing, and report what it would forget.
	CountOnly bool
	// Progress gets the counts so far after each batch. It may be nil.
	Progress func(Forgotten)
}

// Forgotten counts the events of a [Window]. An unprocessed event belongs to the window in which it was received.
type Forgotten struct {
	// Until is the end that the window has had.
	Until time.Time
	// Events is the number of forgotten events. The events of the other fields stay on record, so a replay skips them.
	Events int64
	// Stored counts the events whose stored messages wait for a handler or for a publisher.
	Stored int64
	// Dead counts dead letters.
	Dead int64
	// Unpublished counts the events whose messages wait to be published.
	Unpublished int64
	// Resolved counts the events that were discarded, cancelled or erased, or have expired as dead letters.
	Resolved int64
}

// ForgetWindow deletes the records of a window's processed events, with their [Once] results, so that a replay of the
// topic runs these events again, and skips all others. Their handlers then repeat their writes, calls and messages.
// After the replay has begun, another call with an open end would forget the replayed events too.
//
// It reads the whole table in batches, beside running consumers. Each batch commits separately, so the result counts
// what was deleted even after an error, and another call completes the work.
//
// See https://github.com/watermill-inbox/inbox/blob/main/docs/replay.md for the steps of a replay.
func (ib *Inbox) ForgetWindow(ctx context.Context, w Window) (Forgotten, error) {
	if err := w.check(); err != nil {
		return Forgotten{}, fmt.Errorf("inbox: ForgetWindow: %w", err)
	}

	pass := &operator.Forgetting{CountOnly: w.CountOnly}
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

func (w Window) check() error {
	switch {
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
	return Forgotten{
		Until:  f.Until.Time(),
		Events: f.Events, Stored: f.Stored, Dead: f.Dead, Unpublished: f.Unpublished, Resolved: f.Resolved,
	}
}
