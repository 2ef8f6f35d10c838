package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// group is the data for a section of the page.
type group struct {
	machine     results.Machine
	comparisons []results.Comparison
	others      map[string]group // all groups, by name

	charts map[string][]byte // charts that its text refers to, by file name
	err    error
}

// views return the text of a generated section.
var views = map[string]func(g *group) string{
	"machine": func(g *group) string {
		return fmt.Sprintf("Measured with %s.\n", g.machine)
	},
	"ratios":   func(g *group) string { return g.table() + g.source() },
	"speedups": func(g *group) string { return g.speedups() + g.source() },
	"requests": func(g *group) string { return g.requests() + g.source() },
	"waits":    func(g *group) string { return g.waits() + g.source() },
	"headline": (*group).headline,
	"changes":  (*group).changes,
	"rivals":   (*group).rivals,
	"pools":    (*group).pools,
	"presets":  (*group).presets,
}

// labels explain the benchmarks' short names to a reader of the page.
var labels = map[string]string{
	"insert":         "one INSERT",
	"order":          "a SELECT and three INSERTs",
	"balances-10000": "an INSERT, and an UPDATE among 10,000 rows",
	"balances-100":   "an INSERT, and an UPDATE among 100 rows",
	"counter":        "an INSERT, and an UPDATE of one shared row",
	"failing":        "one INSERT; 1 % fail",
	"skipping":       "one INSERT; 10 % return `ErrSkip`",
	"slow":           "a 10 ms call and an INSERT",
	"plain":          "no inbox",
	"batched":        "`WithBatching(256)`",
	"Batch":          "`inbox.Batch`, INSERT",
	"Batch, COPY":    "`inbox.Batch`, COPY",
}

// grid is a Markdown table whose rows and columns are in the order of their first cells.
type grid struct {
	corner        string
	rows, columns []string
	cells         map[[2]string]string
}

func newGrid() *grid { return &grid{cells: make(map[[2]string]string)} }

func (g *grid) set(row, column, text string) {
	row = cmp.Or(labels[row], row)
	column = cmp.Or(labels[column], column)

	if !slices.Contains(g.rows, row) {
		g.rows = append(g.rows, row)
	}

	if !slices.Contains(g.columns, column) {
		g.columns = append(g.columns, column)
	}

	g.cells[[2]string{row, column}] = text
}

func (g *grid) String() string {
	var b strings.Builder

	fmt.Fprintf(&b, "%s | %s |\n|%s\n", strings.TrimSpace("| "+g.corner), strings.Join(g.columns, " | "), strings.Repeat("---|", len(g.columns)+1))

	for _, row := range g.rows {
		fmt.Fprintf(&b, "| %s |", row)

		for _, column := range g.columns {
			fmt.Fprintf(&b, " %s |", g.cells[[2]string{row, column}])
		}

		b.WriteString("\n")
	}

	return b.String()
}

// table has a row per comparison, with the first contestant's rate and the ratios of the other contestants.
func (g *group) table() string {
	table := newGrid()

	for _, c := range g.comparisons {
		table.set(c.Title, c.Contestants[0].Name, perSecond(c.Contestants[0].Rate.Median))

		for _, other := range c.Contestants[1:] {
			table.set(c.Title, other.Name, short(other.Ratio.Median))
		}
	}

	return table.String()
}

// speedups has the second contestant's ratio in comparisons with the title "driver, handler, round-trip time".
func (g *group) speedups() string {
	table := newGrid()

	for _, c := range g.comparisons {
		driver, rest, _ := strings.Cut(c.Title, ", ")
		handler, rtt, _ := strings.Cut(rest, ", ")
		table.set(handler, driver+", "+rtt, short(c.Contestants[1].Ratio.Median))
	}

	return table.String()
}

// requests has the rates and the failed web requests of the group contention.
func (g *group) requests() string {
	table := newGrid()

	for _, c := range g.comparisons {
		before, after := c.Contestants[0], c.Contestants[1]

		table.set(c.Title, "Rate before", perSecond(before.Rate.Median))
		table.set(c.Title, "Ratio", fmt.Sprintf("**%.2f**", after.Ratio.Median))
		table.set(c.Title, "Range of the rounds", rangeOf(after.Ratio))
		table.set(c.Title, "Failed requests before", fmt.Sprintf("%d of %d", before.FailedRequests, before.Requests))
		table.set(c.Title, "Failed requests after", fmt.Sprintf("%d of %d", after.FailedRequests, after.Requests))
	}

	return table.String()
}

// waits has a row for each set-up and side of the group requests.
func (g *group) waits() string {
	table := newGrid()

	for _, c := range g.comparisons {
		for i, side := range []string{"no inbox", "inbox"} {
			row, of := c.Title+", "+side, c.Contestants[i]
			failed := 100 * float64(of.FailedRequests) / float64(of.Requests)

			table.set(row, "Failed requests", fmt.Sprintf("%s %% of %d", short(failed), of.Requests))
			table.set(row, "Median latency", short(of.Latency[0].P50.Median)+" ms")
			table.set(row, "99th percentile", short(of.Latency[0].P99.Median)+" ms")
			table.set(row, "Events", short(of.Rate.Median)+"/s")
		}
	}

	return table.String()
}

// source returns the command that measures the same.
func (g *group) source() string {
	var commands []string
	for _, c := range g.comparisons {
		if !slices.Contains(commands, c.Command) {
			commands = append(commands, c.Command)
		}
	}

	return measured(g.comparisons[0].Date, commands...)
}

func measured(on time.Time, with ...string) string {
	return fmt.Sprintf("\nMeasured on %s:\n\n```\n%s\n```\n", on.Format("2 January 2006"), strings.Join(with, "\n"))
}

// picture adds a chart, and returns a link to it.
func (g *group) picture(title, file string, svg []byte) string {
	if g.charts == nil {
		g.charts = make(map[string][]byte)
	}

	g.charts[file] = svg

	return fmt.Sprintf("\n![%s](%s)\n", title, file)
}

// short returns a number with two significant digits, or as an integer if it has more digits before the point.
func short(value float64) string {
	digits := 0
	if value != 0 {
		digits = max(0, 1-int(math.Floor(math.Log10(math.Abs(value)))))
	}

	return fmt.Sprintf("%.*f", min(digits, 3), value)
}

func perSecond(rate float64) string {
	n := int(math.Round(rate))
	if n >= 1000 {
		n = (n + 50) / 100 * 100

		return fmt.Sprintf("%d,%03d/s", n/1000, n%1000)
	}

	return fmt.Sprintf("%d/s", n)
}
