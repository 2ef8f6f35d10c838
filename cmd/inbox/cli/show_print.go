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

// printEntries prints the result of inbox show, as text or as JSON.
func (a *app) printEntries(entries []inbox.Entry, withPayloads bool) error {
	objectOf := entryOf
	if withPayloads {
		objectOf = entryWithPayloadsOf
	}

	for i, e := range entries {
		if a.flags.json {
			if err := a.printJSON(objectOf(e)); err != nil {
				return err
			}

			continue
		}

		if i > 0 {
			fmt.Fprintln(a.out)
		}

		if err := a.printEntry(e, withPayloads); err != nil {
			return err
		}
	}

	return nil
}

const timeLayout = "2006-01-02 15:04:05.000 UTC"

func (a *app) printEntry(e inbox.Entry, withPayloads bool) error {
	var b strings.Builder

	w := fieldWriter{&b}
	w.identity(e)
	w.timeline(e)
	w.attempts(e)
	w.contents(e, withPayloads)
	writeHistory(&b, e.History)

	if withPayloads && e.Original != nil {
		fmt.Fprintf(&b, "\noriginal payload\n%s\n", e.Original.Payload)
	}

	if withPayloads && e.Message != nil {
		fmt.Fprintf(&b, "\npayload\n%s\n", e.Message.Payload)
	}

	return a.print(bridge.EscapeLines(b.String()))
}

// fieldWriter writes the fields of an entry, one per line. It leaves out empty values and zero times.
type fieldWriter struct{ b *strings.Builder }

func (w fieldWriter) field(name, value string) {
	if value != "" {
		fmt.Fprintf(w.b, "%-13s %s\n", name, bridge.Escape(value))
	}
}

func (w fieldWriter) time(name string, t time.Time) {
	if !t.IsZero() {
		w.field(name, t.UTC().Format(timeLayout)+", "+ago(t))
	}
}

// identity writes which event this is, and its state.
func (w fieldWriter) identity(e inbox.Entry) {
	w.field("event", e.Event.ID)
	w.field("consumer", e.Event.Consumer)
	w.field("source", e.Event.Source)
	w.field("type", e.Event.Type)
	w.field("key", e.Key.String())
	w.field("state", describeState(e))
}

// timeline writes when the event arrived, and when it was edited, processed, given up or dead-lettered.
func (w fieldWriter) timeline(e inbox.Entry) {
	w.time("created", e.Key.Time())
	w.time("received", e.ReceivedAt)

	for _, edit := range e.Edits {
		w.time("edited", edit.At)
		w.field("  by", edit.By)
		w.field("  reason", edit.Reason)
	}

	wasHandled := e.Resolution == nil || e.Resolution.Handled
	if wasHandled && describePoisonCopy(e.Event) == "" {
		w.time("processed", e.ProcessedAt)
	}

	for _, r := range resolutionsOf(e) {
		w.time(string(r.Kind), r.At)
		w.field("  by", r.By)
		w.field("  reason", r.Reason)
	}

	w.time("dead since", e.DeadAt)

	if e.Blocking {
		w.field("blocks", describeBlockage(e)+", until it is requeued or discarded")
	}
}

// attempts writes the number of attempts, the last error, and when the next attempt follows.
func (w fieldWriter) attempts(e inbox.Entry) {
	if e.Attempts > 0 {
		w.field("attempts", fmt.Sprint(e.Attempts))
	}

	if e.UnpublishedSince.IsZero() {
		w.field("last error", e.LastError)
	} else {
		w.time("waits since", e.UnpublishedSince)
		w.field("last error", whyUnpublished(e.LastError))
	}

	if !e.NextAttemptAt.IsZero() {
		w.field("next attempt", e.NextAttemptAt.UTC().Format(timeLayout))
	} else if e.State == inbox.StateReceived && e.Message != nil {
		w.field("next attempt", "after earlier events of its ordering key")
	}
}

// contents writes what the inbox stores with the event: its steps, its outputs and its message.
func (w fieldWriter) contents(e inbox.Entry, withPayloads bool) {
	w.field("revision", e.Revision)
	w.field("topic", e.Topic)
	w.field("steps done", strings.Join(e.Steps, ", "))

	for _, output := range e.Outputs {
		description := fmt.Sprintf("message %s, %d bytes", output.UUID, len(output.Payload))
		if destination := bridge.DescribeDestination(output); destination != "" {
			description += ", to " + destination
		}

		w.field("output", description)
	}

	if e.State == inbox.StateProcessed && len(e.Outputs) == 0 && e.Resolution == nil && e.Erasure == nil {
		w.field("outputs", "none saved; published messages are not kept")
	}

	if e.Message != nil {
		w.field("message", fmt.Sprintf("%s, %d bytes", e.Message.UUID, len(e.Message.Payload)))
	}

	if withPayloads && e.Message != nil {
		for _, name := range slices.Sorted(maps.Keys(e.Message.Metadata)) {
			w.field("metadata", fmt.Sprintf("%q: %q", name, e.Message.Metadata[name]))
		}
	}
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
