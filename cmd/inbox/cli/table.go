package cli

import (
	"fmt"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// rowsPerTable is how many rows a long listing collects before it prints them as a table.
const rowsPerTable = 200

// printList prints entries with their states, and each last error below its row.
func (a *app) printList(entries []inbox.Entry) error {
	return a.printEntryTable("KEY CONSUMER RECEIVED STATE", entries, func(e inbox.Entry) []string {
		return []string{e.Key.String(), e.Event.Consumer, ago(e.ReceivedAt), shortState(e), e.LastError}
	})
}

// printEntryTable prints entries as a table or, with --json, as objects without payloads.
func (a *app) printEntryTable(head string, entries []inbox.Entry, rowOf func(inbox.Entry) []string) error {
	return printRows(a, head, entries, func(e inbox.Entry) any { return entryOf(e) }, rowOf)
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

// formatTable returns rows under a header, or "" if there are no rows. head has the column titles, separated by spaces.
// If a row has more cells than the header, each extra cell is printed on its own line below the row.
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

// width returns the width of the terminal in columns.
func (a *app) width() int {
	if f, ok := a.out.(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			return columns
		}
	}

	return 80
}
