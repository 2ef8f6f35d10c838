package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

func (a *app) printEntries(entries []inbox.Entry, payload bool) error {
	for i, e := range entries {
		if a.flags.json {
			if err := a.printJSON(entryOf(e, payload)); err != nil {
				return err
			}

			continue
		}

		if i > 0 {
			fmt.Fprintln(a.out)
		}

		if err := a.printEntry(e, payload); err != nil {
			return err
		}
	}

	return nil
}

const timeLayout = "2006-01-02 15:04:05.000 UTC"

func (a *app) printEntry(e inbox.Entry, payload bool) error {
	var b strings.Builder

	field := func(name, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%-13s %s\n", name, bridge.Escape(value))
		}
	}
	when := func(name string, t time.Time) {
		if !t.IsZero() {
			field(name, t.UTC().Format(timeLayout)+", "+ago(t))
		}
	}

	field("event", e.Event.ID)
	field("consumer", e.Event.Consumer)
	field("source", e.Event.Source)
	field("type", e.Event.Type)
	field("key", e.Key.String())
	field("state", describeState(e))
	when("created", e.Key.Time())
	when("received", e.ReceivedAt)

	for _, edit := range e.Edits {
		when("edited", edit.At)
		field("  by", edit.By)
		field("  reason", edit.Reason)
	}

	wasHandled := e.Resolution == nil || e.Resolution.Handled
	if wasHandled && describePoisonCopy(e.Event) == "" {
		when("processed", e.ProcessedAt)
	}

	for _, r := range resolutionsOf(e) {
		when(string(r.Kind), r.At)
		field("  by", r.By)
		field("  reason", r.Reason)
	}

	when("dead since", e.DeadAt)

	if e.Blocking {
		field("blocks", describeBlockage(e)+", until it is requeued or discarded")
	}

	if e.Attempts > 0 {
		field("attempts", fmt.Sprint(e.Attempts))
	}

	if e.UnpublishedSince.IsZero() {
		field("last error", e.LastError)
	} else {
		when("waits since", e.UnpublishedSince)
		field("last error", whyUnpublished(e.LastError))
	}

	if !e.NextAttemptAt.IsZero() {
		field("next attempt", e.NextAttemptAt.UTC().Format(timeLayout))
	} else if e.State == inbox.StateReceived && e.Message != nil {
		field("next attempt", "after earlier events of its ordering key")
	}

	field("revision", e.Revision)
	field("topic", e.Topic)
	field("steps done", strings.Join(e.Steps, ", "))

	for _, output := range e.Outputs {
		description := fmt.Sprintf("message %s, %d bytes", output.UUID, len(output.Payload))
		if destination := bridge.DescribeDestination(output); destination != "" {
			description += ", to " + destination
		}

		field("output", description)
	}

	if e.State == inbox.StateProcessed && len(e.Outputs) == 0 && e.Resolution == nil && e.Erasure == nil {
		field("outputs", "none saved; published messages are not kept")
	}

	if e.Message != nil {
		field("message", fmt.Sprintf("%s, %d bytes", e.Message.UUID, len(e.Message.Payload)))
	}

	if payload && e.Message != nil {
		for _, name := range slices.Sorted(maps.Keys(e.Message.Metadata)) {
			field("metadata", fmt.Sprintf("%q: %q", name, e.Message.Metadata[name]))
		}
	}

	writeHistory(&b, e.History)

	if payload && e.Original != nil {
		fmt.Fprintf(&b, "\noriginal payload\n%s\n", e.Original.Payload)
	}

	if payload && e.Message != nil {
		fmt.Fprintf(&b, "\npayload\n%s\n", e.Message.Payload)
	}

	return a.print(bridge.EscapeLines(b.String()))
}

// resolutionsOf returns how an event was given up, followed by its erasure. If the erasure itself gave the event up,
// both describe the same action, so only the erasure is returned.
func resolutionsOf(e inbox.Entry) (resolutions []*inbox.Resolution) {
	if e.Resolution != nil && e.Resolution.Kind != inbox.ResolutionErased {
		resolutions = append(resolutions, e.Resolution)
	}

	if e.Erasure != nil {
		resolutions = append(resolutions, e.Erasure)
	}

	return resolutions
}

// writeHistory lists attempts and operator actions. Of a series of identical panics, only the last shows its stack
// trace.
func writeHistory(b *strings.Builder, history []inbox.HistoryRecord) {
	if len(history) > 0 {
		b.WriteString("\nhistory\n")
	}

	for i, r := range history {
		fmt.Fprintf(b, "  %s  %s", r.At.UTC().Format(timeLayout), r.Kind)

		if r.Attempt > 0 {
			fmt.Fprintf(b, ", attempt %d", r.Attempt)
		}

		if r.Duration > 0 {
			fmt.Fprintf(b, ", took %s", r.Duration.Round(100*time.Microsecond))
		}

		b.WriteString("\n")

		if r.Error != "" {
			fmt.Fprintf(b, "    %s\n", bridge.Escape(r.Error))
		}

		nextIsSamePanic := i+1 < len(history) && history[i+1].Error == r.Error && history[i+1].Stack != ""
		if nextIsSamePanic {
			continue
		}

		for line := range strings.Lines(r.Stack) {
			fmt.Fprintf(b, "      %s\n", strings.TrimRight(line, "\n"))
		}
	}
}

// printRaw writes the payload of the only entry that has a message.
func (a *app) printRaw(entries []inbox.Entry) error {
	entries = slices.DeleteFunc(entries, func(e inbox.Entry) bool { return e.Message == nil })

	switch {
	case len(entries) == 0:
		return answerNo("the event has no stored message")
	case len(entries) > 1:
		return a.refuseAmbiguous(entries)
	case entries[0].Revision != "":
		fmt.Fprintln(a.err, "revision", entries[0].Revision)
	}

	_, err := a.out.Write(entries[0].Message.Payload)

	return err
}
