package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// windowTime has a fixed length, so that a list can be sorted as text.
const windowTime = "2006-01-02T15:04:05.000000Z"

func formatWindowTime(at time.Time) string { return at.UTC().Format(windowTime) }

// windowEvent is the JSON form of an event of a window. Fields are never removed or renamed.
type windowEvent struct {
	Time    string `json:"time"`
	Source  string `json:"source"`
	EventID string `json:"event_id"`
	Key     string `json:"key"`
}

func windowEventOf(e inbox.Entry) windowEvent {
	at := e.ProcessedAt
	if at.IsZero() {
		at = e.ReceivedAt
	}

	return windowEvent{Time: formatWindowTime(at), Source: e.Event.Source, EventID: e.Event.ID, Key: e.Key.String()}
}

// windowEnds are the first and the last event of a window.
type windowEnds struct{ first, last windowEvent }

func (ends *windowEnds) add(e windowEvent) {
	if ends.first.Time == "" || e.Time < ends.first.Time {
		ends.first = e
	}

	if e.Time > ends.last.Time {
		ends.last = e
	}
}

// forgetWindow counts or lists a window's events or, with --yes, forgets them.
func (a *app) forgetWindow(ctx context.Context, names eventFlags, f windowFlags) error {
	switch {
	case !f.since.isSet() && !f.all:
		return usage("give an event's id, --since or --all")
	case f.since.isSet() && f.all:
		return usage("--since and --all exclude each other")
	case f.list && a.flags.yes:
		return usage("--list and --yes exclude each other: save the list before you forget its events")
	}

	ib, err := a.open(ctx)
	if err != nil {
		return err
	}

	now, err := bridge.Now(ctx, ib)
	if err != nil {
		return err
	}

	w := inbox.Window{
		Consumer: names.consumer, Source: names.source, Since: f.since.resolve(now), All: f.all, Until: f.until.resolve(now),
		Unfinished: inbox.Choice(f.unfinished), Results: inbox.Choice(f.results), CountOnly: !a.flags.yes,
	}
	if f.until.isSet() && !w.Since.Before(w.Until) {
		return usage("--until must be later than --since")
	}

	w.KeptEdit = func(e inbox.Entry) {
		fmt.Fprintf(a.err, "warning: the event %q from %q was edited, so the replay skips it: leave its writes alone\n",
			e.Event.ID, e.Event.Source)
	}

	if f.list {
		return a.listWindow(ctx, ib, w)
	}

	return a.runWindow(ctx, ib, w)
}

// listWindow prints each event as it is found, so that its memory does not grow with the window.
func (a *app) listWindow(ctx context.Context, ib *inbox.Inbox, w inbox.Window) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	w.Selected = func(e inbox.Entry) {
		event := windowEventOf(e)
		if err := a.printResult(event, event.Time+"\t"+event.Source+"\t"+event.EventID); err != nil {
			stop(err)
		}
	}

	result, err := ib.ForgetWindow(ctx, w)
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return err
	}

	return a.explainWindow(result)
}

func (a *app) runWindow(ctx context.Context, ib *inbox.Inbox, w inbox.Window) error {
	bar := a.progress("forgotten", unknownTotal)
	if w.CountOnly {
		bar.what = "counted"
	}

	var ends windowEnds

	w.Progress = func(so inbox.Forgotten) { bar.at(so.Events) }
	w.Selected = func(e inbox.Entry) { ends.add(windowEventOf(e)) }
	result, err := ib.ForgetWindow(ctx, w)

	bar.end()

	if undecided, ok := errors.AsType[bridge.Undecided](err); ok {
		a.askAbout(undecided)

		return answerNo("nothing was forgotten, because the window needs a decision")
	}

	if err != nil {
		fmt.Fprintf(a.err, "%d %s\n", result.Events, bar.what)

		return err
	}

	if err := a.printWindow(w, result, ends); err != nil {
		return err
	}

	if err := a.explainWindow(result); err != nil || !w.CountOnly {
		return err
	}

	// The last of two flags counts, so these times replace durations. A whole command would lack flags such as --table.
	flags := "--until " + formatWindowTime(result.Until) + " --yes"
	if !w.All {
		flags = "--since " + formatWindowTime(w.Since) + " " + flags
	}

	return answerNo("to forget %s, add: %s", plural(result.Events, "event"), flags)
}

// explainWindow returns the negative answer for a window that needs a decision, or is empty.
func (a *app) explainWindow(result inbox.Forgotten) error {
	if undecided, ok := errors.AsType[bridge.Undecided](result.Undecided); ok {
		a.askAbout(undecided)

		return answerNo("the window needs a decision: count it again with your answers")
	}

	if result.Events == 0 {
		return answerNo("the window has no processed event to forget: check the names with inbox status")
	}

	return nil
}

// askAbout prints a line for each reason to refuse a window.
func (a *app) askAbout(u bridge.Undecided) {
	ask := func(n int64, noun, question string) {
		if n > 0 {
			fmt.Fprintln(a.err, plural(n, noun)+question)
		}
	}

	ask(u.Stored, "stored message", ": add --unfinished delete if the topic still has them, so that they run in their place. "+
		"With --unfinished keep, they run before the replayed events")
	ask(u.Undeletable, "leased or edited message", ": requeue any that are dead, let the service finish them, and stop it again; "+
		"a killed process's lease ends by itself. Or add --unfinished keep")
	ask(u.Outside, "stored message", " outside the window would run before the replayed events: "+
		"widen the window, let the service finish them, or add --unfinished keep")
	ask(u.Unpublished, "event", " with unpublished messages: run the service for a minute, so that it publishes them, "+
		"and discard what inbox unpublished then lists. With --unfinished keep, the replay skips these events")
	ask(u.WithResults, "event", " with results of Once: add --results keep, so that the replay skips these steps "+
		"and their writes, or --results delete, so that it repeats their calls")
}

func (a *app) printWindow(w inbox.Window, result inbox.Forgotten, ends windowEnds) error {
	until := formatWindowTime(result.Until)
	object := map[string]any{"until": until, "with_results": result.WithResults, "kept": map[string]int64{
		"stored": result.Stored, "dead": result.Dead, "unpublished": result.Unpublished, "resolved": result.Resolved,
		"edited": result.Edited,
	}}

	text := fmt.Sprintf("consumer  %q\n", w.Consumer)
	if w.Source != "" {
		text += fmt.Sprintf("source    %q\n", w.Source)
	}

	if !w.All {
		object["since"] = formatWindowTime(w.Since)
		text += "since     " + formatWindowTime(w.Since) + "\n"
	}

	text += "until     " + until + "\n"

	if result.Events > 0 {
		object["first"], object["last"] = ends.first, ends.last
		text += fmt.Sprintf("first     %s  %q from %q\n", ends.first.Time, ends.first.EventID, ends.first.Source)
		text += fmt.Sprintf("last      %s  %q from %q\n", ends.last.Time, ends.last.EventID, ends.last.Source)
	}

	text += fmt.Sprintf("kept      %d stored, %d dead, %d unpublished, %d given up or erased, %d edited\n",
		result.Stored, result.Dead, result.Unpublished, result.Resolved, result.Edited)

	if w.CountOnly {
		object["matching"] = result.Events

		return a.printResult(object, text+plural(result.Events, "event")+" to forget")
	}

	object["forgotten"] = result.Events

	return a.printResult(object, text+plural(result.Events, "event")+" forgotten")
}
