package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// isTerminal reports whether an input or an output is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)

	return ok && term.IsTerminal(int(f.Fd()))
}

// printJSON prints an object as one line of JSON. It also escapes the control and bidirectional characters that JSON
// allows.
func (a *app) printJSON(object any) error {
	var line strings.Builder

	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(object); err != nil {
		return err
	}

	var escaped strings.Builder

	for _, r := range line.String() {
		if r > '~' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}

	return a.print(escaped.String())
}

// print writes a text to the standard output, unless the text is empty.
func (a *app) print(text string) (err error) {
	if text != "" {
		_, err = io.WriteString(a.out, text)
	}

	return err
}

// printResult prints a text or, with --json, an object.
func (a *app) printResult(object any, text string) error {
	if a.flags.json {
		return a.printJSON(object)
	}

	return a.print(text + "\n")
}

// printRows prints items as a table or, with --json, as objects.
func printRows[T any](a *app, head string, items []T, objectOf func(T) any, rowOf func(T) []string) error {
	if !a.flags.json {
		return a.print(a.formatTable(head, convertAll(items, rowOf)))
	}

	for _, item := range items {
		if err := a.printJSON(objectOf(item)); err != nil {
			return err
		}
	}

	return nil
}

// printEntryTable prints entries as a table or, with --json, as objects without payloads.
func (a *app) printEntryTable(head string, entries []inbox.Entry, rowOf func(inbox.Entry) []string) error {
	return printRows(a, head, entries, func(e inbox.Entry) any { return entryOf(e, false) }, rowOf)
}

// convertAll converts each item. The result is never nil, so that an empty list is [] in JSON.
func convertAll[From, To any](items []From, convert func(From) To) []To {
	converted := make([]To, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}

	return converted
}

// width returns the width of the terminal in columns.
func (a *app) width() int {
	if f, ok := a.out.(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			return columns
		}
	}

	return 80
}

// formatTable returns rows under a header, or "" if there are no rows. If a row has more cells than the header, each
// extra cell is printed on its own line below the row.
func (a *app) formatTable(head string, rows [][]string) string {
	if len(rows) == 0 {
		return ""
	}

	const gap = 2

	rows = append([][]string{strings.Fields(head)}, rows...)
	last := len(rows[0]) - 1
	widths := make([]int, last)

	for i := range widths {
		for _, row := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(bridge.Escape(row[i]))+gap)
		}
	}

	var b strings.Builder

	for _, row := range rows {
		for i, width := range widths {
			fmt.Fprintf(&b, "%-*s", width, bridge.Escape(row[i]))
		}

		fmt.Fprintln(&b, bridge.Escape(row[last]))

		for _, text := range row[last+1:] {
			if text != "" {
				fmt.Fprintln(&b, a.indent(bridge.Escape(text)))
			}
		}
	}

	return b.String()
}

// indent indents a line. On a terminal it also wraps the line, and cuts out the middle of a very long line, because an
// error's root cause is at its end. In a pipe the line stays whole, for grep.
func (a *app) indent(text string) string {
	const (
		margin     = "    "
		head, tail = 100, 200
	)

	if !isTerminal(a.out) {
		return margin + text
	}

	if runes := []rune(text); len(runes) > head+tail {
		text = string(runes[:head]) + " … " + string(runes[len(runes)-tail:])
	}

	var lines []string

	width := a.width()

	for word := range strings.SplitSeq(text, " ") {
		if last := len(lines) - 1; last >= 0 && utf8.RuneCountInString(lines[last]+word) < width {
			lines[last] += " " + word
		} else {
			lines = append(lines, margin+word)
		}
	}

	return strings.Join(lines, "\n")
}

// plural returns a number with a regular noun.
func plural(n int64, noun string) string {
	if n != 1 {
		noun += "s"
	}

	return fmt.Sprintf("%d %s", n, noun)
}

// ago returns how long ago a time was, or how far away it is.
func ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}

	if until := time.Until(t); until > time.Second {
		return "in " + formatDuration(until)
	}

	return formatDuration(max(time.Since(t), 0)) + " ago"
}

func formatDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return d.Round(time.Second).String()
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 2*day:
		return fmt.Sprintf("%dh%dm", int(d.Hours()), int(d.Minutes())%60)
	default:
		return fmt.Sprintf("%dd", int(d/day))
	}
}

func formatBytes(bytes int64) string {
	const unit = 1000

	value := float64(bytes)
	units := "BkMGTP"
	for value >= unit && len(units) > 1 {
		value /= unit
		units = units[1:]
	}

	if units[0] == 'B' {
		return fmt.Sprintf("%d B", bytes)
	}

	return fmt.Sprintf("%.1f %cB", value, units[0])
}

// entry is the JSON form of an event. Fields are never removed or renamed.
type entry struct {
	Key         string            `json:"key"`
	Consumer    string            `json:"consumer"`
	Source      string            `json:"source"`
	EventID     string            `json:"event_id"`
	EventType   string            `json:"event_type"`
	State       string            `json:"state"`
	Topic       string            `json:"topic,omitempty"`
	ReceivedAt  *time.Time        `json:"received_at"`
	ProcessedAt *time.Time        `json:"processed_at"`
	Attempts    int               `json:"attempts"`
	Rejected    bool              `json:"rejected,omitempty"` // the dead letter still had attempts left
	LastError   string            `json:"last_error,omitempty"`
	NextAttempt *time.Time        `json:"next_attempt_at,omitempty"`
	DeadAt      *time.Time        `json:"dead_at,omitempty"`
	Outputs     int               `json:"outputs,omitempty"` // the number of outputs still saved
	Steps       []string          `json:"steps,omitempty"`   // the steps whose results are kept
	MessageUUID string            `json:"message_uuid,omitempty"`
	Metadata    map[string]string `json:"metadata,omitempty"`
	Payload     []byte            `json:"payload,omitempty"`          // in base64
	Original    []byte            `json:"original_payload,omitempty"` // the payload before the first edit
	Edits       []attribution     `json:"edits,omitempty"`
	Revision    string            `json:"revision,omitempty"`
	Blocking    bool              `json:"blocking,omitempty"`
	OrderingKey string            `json:"ordering_key,omitempty"` // the key that this dead letter blocks
	Behind      int64             `json:"behind,omitempty"`       // how many messages wait behind it
	FoundIn     string            `json:"found_in,omitempty"`     // the part that inbox search has matched
	History     []historyRecord   `json:"history,omitempty"`
	Resolution  *resolution       `json:"resolution,omitempty"` // how the event was given up
	Erasure     *resolution       `json:"erasure,omitempty"`
	Unpublished *time.Time        `json:"unpublished_since,omitempty"`
}

func entryOf(e inbox.Entry, payload bool) entry {
	j := entry{
		Key:         e.Key.String(),
		Consumer:    e.Event.Consumer,
		Source:      e.Event.Source,
		EventID:     e.Event.ID,
		EventType:   e.Event.Type,
		State:       string(e.State),
		Topic:       e.Topic,
		ReceivedAt:  orNull(e.ReceivedAt),
		ProcessedAt: orNull(e.ProcessedAt),
		Attempts:    e.Attempts,
		Rejected:    e.Rejected,
		LastError:   e.LastError,
		NextAttempt: orNull(e.NextAttemptAt),
		DeadAt:      orNull(e.DeadAt),
		Outputs:     len(e.Outputs),
		Steps:       e.Steps,
		Revision:    e.Revision,
		Blocking:    e.Blocking,
		History:     convertAll(e.History, historyRecordOf),
		Resolution:  resolutionOf(e.Resolution),
		Erasure:     resolutionOf(e.Erasure),
		OrderingKey: e.OrderingKey,
		Behind:      e.Behind,
		Unpublished: orNull(e.UnpublishedSince),
		Edits:       convertAll(e.Edits, attributionOf),
	}

	if payload && e.Original != nil {
		j.Original = e.Original.Payload
	}

	if e.Message != nil {
		j.MessageUUID = e.Message.UUID
		if payload {
			j.Metadata = e.Message.Metadata
			j.Payload = e.Message.Payload
		}
	}

	return j
}

// completeList fills in the details that a list prints, but Filter.Brief has omitted from the entries: topics and
// message UUIDs for --json, and the ordering keys that dead letters block.
func (a *app) completeList(ctx context.Context, ib *inbox.Inbox, entries []inbox.Entry) error {
	incomplete := make(map[inbox.Key]*inbox.Entry)

	for i, e := range entries {
		if a.flags.json || e.Blocking {
			incomplete[e.Key] = &entries[i]
		}
	}

	if len(incomplete) == 0 {
		return nil
	}

	filter := inbox.Filter{Keys: slices.Collect(maps.Keys(incomplete)), WithoutPayloads: true}
	for found, err := range ib.Entries(ctx, filter) {
		if err != nil {
			return err
		}

		e := incomplete[found.Key] // the entry keeps the state in which it was listed
		e.Event = found.Event
		e.Topic = found.Topic
		e.Message = found.Message
		e.OrderingKey = found.OrderingKey
		e.Behind = found.Behind

		// If the state has changed, the message may be gone rather than unreadable.
		if found.Message == nil && found.State == e.State {
			e.LastError = found.LastError // this error says why the message is unreadable
		}
	}

	return nil
}

// withoutPayload drops an entry's payload, because a list would otherwise hold up to 256 MB for each message.
func withoutPayload(e inbox.Entry) inbox.Entry {
	if e.Message != nil {
		e.Message.Payload = nil
	}

	return e
}

func orNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}

	return &t
}
