package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// timeFlag is a time with a zone, or a duration that means that long ago.
type timeFlag time.Time

func (f *timeFlag) Set(text string) error {
	text = strings.TrimSpace(text)

	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		age, err := parseDuration(text)
		if err != nil {
			return errors.New("want a time with a zone, such as 2027-01-08T09:00:00Z or 2027-01-08T10:00:00+01:00, " +
				"or a duration such as 2h, which means that long ago")
		}

		at = time.Now().Add(-age)
	}

	*f = timeFlag(at)

	return nil
}

func (f *timeFlag) String() string {
	if time.Time(*f).IsZero() {
		return ""
	}

	return time.Time(*f).UTC().Format(time.RFC3339Nano)
}

func (*timeFlag) Type() string { return "time" }

func addWindowFlags(c *cobra.Command, w *inbox.Window) {
	c.Flags().Var((*timeFlag)(&w.Since), "since", "events handled at or after this time, or in this last duration")
	c.Flags().Var((*timeFlag)(&w.Until), "until", "events handled before this time (default: now)")
	c.Flags().BoolVar(&w.All, "all", false, "events of any age, instead of --since")
}

// forgetWindow counts a window's events or, with --yes, forgets them.
func (a *app) forgetWindow(ctx context.Context, w inbox.Window) error {
	switch {
	case w.Since.IsZero() && !w.All:
		return usage("give an event's id, --since or --all")
	case !w.Since.IsZero() && w.All:
		return usage("--since and --all exclude each other")
	case !w.Until.IsZero() && !w.Since.Before(w.Until):
		return usage("--until must be later than --since")
	}

	ib, err := a.open(ctx)
	if err != nil {
		return err
	}

	bar := a.progress("forgotten", unknownTotal)
	if w.CountOnly = !a.flags.yes; w.CountOnly {
		bar.what = "counted"
	}

	w.Progress = func(so inbox.Forgotten) { bar.at(so.Events) }
	result, err := ib.ForgetWindow(ctx, w)

	bar.end()

	if err != nil {
		fmt.Fprintf(a.err, "%d %s\n", result.Events, bar.what)

		return err
	}

	return a.reportWindow(w, result)
}

func (a *app) reportWindow(w inbox.Window, result inbox.Forgotten) error {
	until := (*timeFlag)(&result.Until).String()
	events := plural(result.Events, "event")

	text := fmt.Sprintf("consumer  %q\n", w.Consumer)
	if w.Source != "" {
		text += fmt.Sprintf("source    %q\n", w.Source)
	}

	if !w.All {
		text += fmt.Sprintf("since     %s\n", (*timeFlag)(&w.Since))
	}

	text += fmt.Sprintf("until     %s\nkept      %d stored, %d dead, %d unpublished, %d given up or erased\n",
		until, result.Stored, result.Dead, result.Unpublished, result.Resolved)

	object := map[string]any{"until": until, "kept": map[string]int64{
		"stored": result.Stored, "dead": result.Dead, "unpublished": result.Unpublished, "resolved": result.Resolved,
	}}

	if w.CountOnly {
		object["matching"] = result.Events
		text += events + " to forget"
	} else {
		object["forgotten"] = result.Events
		text += events + " forgotten"
	}

	switch err := a.printResult(object, text); {
	case err != nil:
		return err
	case result.Events == 0:
		return answerNo("the window has no processed event to forget: check the names with inbox status")
	case w.CountOnly:
		return answerNo("add --yes to forget %s: a replay will then repeat their writes, calls and messages. "+
			"Do not run the command again after the replay, or it forgets the replayed events too", events)
	default:
		return nil
	}
}
