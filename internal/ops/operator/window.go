package operator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Forgetting a window takes three files:
//
//	window.go       the window, the operator's choices, and the passes
//	window_scan.go  finds the keys that may be in the window, a page at a time
//	window_page.go  decides about each event of a page, and deletes the page's records

// Window selects a consumer's events by the time at which they were processed, or else received. Its names are
// printable, and an empty source selects all sources. Since is inclusive, and Until exclusive.
type Window struct {
	Consumer, Source string
	Since, Until     store.Time
}

func (w Window) hasNamesOf(e Entry) bool {
	return e.Event.Consumer == w.Consumer && (w.Source == "" || e.Event.Source == w.Source)
}

func (w Window) has(e Entry) bool {
	at := store.Time(e.ProcessedAt.UnixMicro())
	if e.ProcessedAt.IsZero() {
		at = store.Time(e.ReceivedAt.UnixMicro())
	}

	return w.hasNamesOf(e) && w.Since <= at && at < w.Until
}

// Choice is inbox.Choice.
type Choice string

// The choices. Each default would harm some service, so there is none.
const (
	NoChoice Choice = ""
	Keep     Choice = "keep"
	Delete   Choice = "delete"
)

// Tally counts the events of a window. inbox.Forgotten documents its fields.
type Tally struct{ Events, WithResults, Stored, Dead, Unpublished, Resolved, Edited int64 }

// Forgetting forgets the events of a window. It commits each page separately, and needs no memory of earlier pages.
// inbox.Window documents its fields.
type Forgetting struct {
	Window
	Tally

	Unfinished, Results Choice
	CountOnly           bool

	Progress           func()
	Selected, KeptEdit func(Entry)

	outside int64 // see countOutside
}

// ErrUndecided is inbox.ErrUndecided.
var ErrUndecided = errors.New("the window needs a decision")

// Undecided counts the events that keep a window from being forgotten.
type Undecided struct {
	Stored      int64 // they need a choice for unfinished events
	Undeletable int64 // their messages are leased or edited, and the choice is to delete
	Unpublished int64 // they are never deleted, and the choice is not to keep
	Outside     int64 // they are stored, but not in the window, and the choice is not to keep
	WithResults int64 // they need a choice for results
}

func (u Undecided) Unwrap() error { return ErrUndecided }

func (u Undecided) Error() string {
	return fmt.Sprintf("%v: %d events are stored, %d leased or edited, %d unpublished, and %d stored outside the window "+
		"(see Window.Unfinished); %d have results of Once (see Window.Results)",
		ErrUndecided, u.Stored, u.Undeletable, u.Unpublished, u.Outside, u.WithResults)
}

// Refusal returns an [Undecided] if the counts need a choice that is missing, or that cannot be carried out.
func (f *Forgetting) Refusal() error {
	var u Undecided

	switch f.Unfinished {
	case NoChoice:
		u = Undecided{Stored: f.Stored, Unpublished: f.Unpublished, Outside: f.outside}
	case Delete:
		u = Undecided{Undeletable: f.Stored, Unpublished: f.Unpublished, Outside: f.outside}
	}

	if f.Results == NoChoice {
		u.WithResults = f.WithResults
	}

	if u == (Undecided{}) {
		return nil
	}

	return u
}

// PurgeNeeds is the access that row-level security must allow for a purge, and for [Operator.ForgetWindow].
var PurgeNeeds = schema.Needs{
	"ledger":   schema.Change | schema.Remove,
	"outputs":  schema.Remove,
	"steps":    schema.Remove,
	"payloads": schema.Read,
}

// ForgetWindow forgets or counts a window. It first lowers f.Until to the database's time. Unless the choices cover every
// event, it counts before it deletes, and changes nothing if it returns an [Undecided]. f has the counts even after an error.
func (o *Operator) ForgetWindow(ctx context.Context, f *Forgetting) error {
	timing.Sleep(ctx, time.Millisecond) // SQLite's times have no finer unit, and the latest event must be in the past

	now, err := o.Now(ctx)
	if err != nil {
		return err
	}

	f.Until = min(f.Until, now)

	coversAll := f.Unfinished == Keep && f.Results != NoChoice
	if !f.CountOnly && !coversAll {
		count := &Forgetting{
			Window: f.Window, Unfinished: f.Unfinished, Results: f.Results, CountOnly: true,
			Progress: func() {}, Selected: func(Entry) {}, KeptEdit: func(Entry) {},
		}
		if err := o.runPass(ctx, count); err != nil {
			return err
		}

		if err := count.Refusal(); err != nil {
			f.Tally = count.Tally
			f.Events = 0

			return err
		}
	}

	if err := o.runPass(ctx, f); err != nil {
		return err
	}

	if !f.CountOnly && f.Refusal() != nil {
		return errors.New("a running consumer has changed some events since they were counted; stop it, and forget the window again")
	}

	return nil
}

// Now returns the database's time, or the earliest time of its shards.
func (o *Operator) Now(ctx context.Context) (store.Time, error) {
	earliest := store.Never

	err := o.db.EachShard(ctx, func(shard *store.DB) error {
		now, err := store.Query(ctx, shard, func(tx *store.Tx) (store.Time, error) { return shard.Upkeep.Clock(ctx, tx) })
		earliest = min(earliest, now)

		return err
	})

	return earliest, err
}

func (o *Operator) runPass(ctx context.Context, f *Forgetting) error {
	if f.CountOnly && f.Unfinished != Keep {
		if err := o.countOutside(ctx, f); err != nil {
			return err
		}
	}

	return o.db.EachShard(ctx, func(shard *store.DB) error {
		err := shard.Read(ctx, func(tx *store.Tx) error { return schema.For(shard).CheckPolicies(ctx, tx, PurgeNeeds) })
		if err != nil {
			return err
		}

		return For(shard).scanWindow(ctx, f)
	})
}
