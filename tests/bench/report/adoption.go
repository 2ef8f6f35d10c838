package main

import (
	"fmt"
	"image/color"
	"slices"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

var databases = map[string]string{"pgx": "PostgreSQL", "pq": "PostgreSQL with lib/pq", "mysql": "MariaDB"}

// adoption is a comparison of the group adoption, whose title is "driver, handler, round-trip time".
type adoption struct {
	database, handler string
	by                map[string]results.Contestant
}

// adoptions returns the comparisons of each database.
func (g *group) adoptions() (byDatabase [][]adoption) {
	for _, c := range g.comparisons {
		driver, rest, _ := strings.Cut(c.Title, ", ")
		handler, rtt, _ := strings.Cut(rest, ", ")
		a := adoption{database: databases[driver] + ", " + rtt, handler: handler, by: make(map[string]results.Contestant)}

		for _, contestant := range c.Contestants {
			a.by[contestant.Name] = contestant
		}

		if i := slices.IndexFunc(byDatabase, func(all []adoption) bool { return all[0].database == a.database }); i >= 0 {
			byDatabase[i] = append(byDatabase[i], a)
		} else {
			byDatabase = append(byDatabase, []adoption{a})
		}
	}

	return byDatabase
}

// headline returns the README's table: the ratios of changes, with a column for each database. The group pgxpool adds a row.
func (g *group) headline() string {
	shown := []string{"a transaction of 4 statements", "one GORM Create", "three GORM Creates", "one INSERT without a transaction"}

	table := newGrid()
	table.corner = "The handler"

	for _, all := range g.adoptions() {
		for _, a := range all {
			if slices.Contains(shown, a.handler) {
				table.set(a.handler, a.database, withRange(a.by[results.After].Ratio))
			}

			if onPool, ok := g.onPgxPool(a); ok && a.handler == shown[0] {
				table.set("the same on a pgx pool, with `pgxinbox.New`", a.database, withRange(onPool.by[results.After].Ratio))
			}
		}
	}

	return table.String()
}

// onPgxPool returns the comparison of the group pgxpool that has the database and the handler of a.
func (g *group) onPgxPool(a adoption) (adoption, bool) {
	pools := g.others["pgxpool"]

	for _, other := range slices.Concat(pools.adoptions()...) {
		if other.database == a.database && other.handler == a.handler {
			return other, true
		}
	}

	return adoption{}, false
}

func rangeOf(s results.Spread) string { return fmt.Sprintf("%.2f to %.2f", s.Min, s.Max) }

func withRange(s results.Spread) string { return fmt.Sprintf("%.2f (%s)", s.Median, rangeOf(s)) }

// changes returns a table for each database with the cost of the README's diff, and the chart of all variants.
func (g *group) changes() string {
	text := g.adoptionTables(func(set func(column, text string), by map[string]results.Contestant) {
		before, after := by[results.Before], by[results.After]

		set("Round trips before", fmt.Sprintf("%.0f", before.RoundTrips))
		set("Round trips after", fmt.Sprintf("%.0f", after.RoundTrips))
		set("Rate before", perSecond(before.Rate.Median))
		set("Rate after", perSecond(after.Rate.Median))
		set("Ratio", fmt.Sprintf("**%.2f**", after.Ratio.Median))
		set("Range of the rounds", rangeOf(after.Ratio))
	})

	chart, err := drawAdoption(g.adoptions())
	if err != nil {
		g.err = fmt.Errorf("drawing the chart: %w", err)
	}

	return text + g.picture("Events per second before and after adding the inbox", "adoption.svg", chart) + g.source()
}

// presets returns a table for each database with the gains of the preset and of batching.
func (g *group) presets() string {
	return g.adoptionTables(func(set func(column, text string), by map[string]results.Contestant) {
		gain := func(s results.Spread) string {
			return fmt.Sprintf("%s (%s to %s)", short(s.Median), short(s.Min), short(s.Max))
		}

		set("Preset, no inbox", gain(by[results.Preset].Ratio))
		set("Preset and inbox", gain(by[results.PresetAfter].Ratio))
		set("With batching", gain(by[results.PresetBatched].Ratio))
	})
}

// rivals returns the table of the group connector.
func (g *group) rivals() string {
	return g.adoptionTables(func(set func(column, text string), by map[string]results.Contestant) {
		byHand, pipelined := by[results.ByHand], by[results.Pipelined]

		set("Round trips: no inbox, hand-written, connector",
			fmt.Sprintf("%.0f, %.0f, %.0f", by[results.Before].RoundTrips, byHand.RoundTrips, pipelined.RoundTrips))
		set("Hand-written", withRange(byHand.Ratio))
		set("Connector", withRange(pipelined.Ratio))
		set("With a preset: hand-written", withRange(by[results.PresetByHand].BaselineRatio))
		set("With a preset: connector", withRange(by[results.PresetPipelined].BaselineRatio))
	}) + g.source()
}

// pools returns the table of the group pgxpool.
func (g *group) pools() string {
	return g.adoptionTables(func(set func(column, text string), by map[string]results.Contestant) {
		before, after := by[results.Before], by[results.After]

		set("Round trips before", fmt.Sprintf("%.0f", before.RoundTrips))
		set("Round trips after", fmt.Sprintf("%.0f", after.RoundTrips))
		set("Rate before", perSecond(before.Rate.Median))
		set("Ratio", withRange(after.Ratio))
		set("With a preset", withRange(by[results.PresetAfter].BaselineRatio))
	}) + g.source()
}

func (g *group) adoptionTables(fillRow func(set func(column, text string), by map[string]results.Contestant)) string {
	var tables []string

	for _, all := range g.adoptions() {
		table := newGrid()
		table.corner = all[0].database

		for _, a := range all {
			fillRow(func(column, text string) { table.set(a.handler, column, text) }, a.by)
		}

		tables = append(tables, table.String())
	}

	return strings.Join(tables, "\n")
}

// bars are the bars of each plot, from the top.
var bars = []struct {
	contestant, label string
	colour            color.Color
}{
	{results.Before, "before", muted},
	{results.After, "inbox", accent},
	{results.Preset, "preset", muted},
	{results.PresetAfter, "preset and inbox", accent},
	{results.PresetBatched, "with batching", accent},
}

// drawAdoption draws a row of plots for each handler, and a column for each database.
func drawAdoption(byDatabase [][]adoption) ([]byte, error) {
	const rowHeight = 105

	rows := make([][]*plot.Plot, len(byDatabase[0]))

	for _, all := range byDatabase {
		if len(all) != len(rows) {
			return nil, fmt.Errorf("%s has %d handlers, and %s has %d", all[0].database, len(all), byDatabase[0][0].database, len(rows))
		}

		for i, a := range all {
			p, err := a.plot()
			if err != nil {
				return nil, err
			}

			rows[i] = append(rows[i], p)
		}
	}

	return picture(rowHeight*vg.Length(len(rows)), "Events per second. Grey: without the inbox. Each plot has its own scale.", rows)
}

func (a adoption) plot() (*plot.Plot, error) {
	var (
		p      = newPlot(a.database + ": " + a.handler)
		names  []string
		values plotter.XYLabels
	)

	for _, bar := range slices.Backward(bars) {
		rate, position := a.by[bar.contestant].Rate.Median, float64(len(names))

		chart, err := plotter.NewBarChart(plotter.Values{rate}, 11)
		if err != nil {
			return nil, err
		}

		chart.Horizontal, chart.XMin, chart.Color, chart.LineStyle.Width = true, position, bar.colour, 0
		p.Add(chart)

		names = append(names, bar.label)
		values.XYs, values.Labels = append(values.XYs, plotter.XY{X: rate, Y: position}), append(values.Labels, perSecond(rate))
	}

	labels, err := plotter.NewLabels(values)
	if err != nil {
		return nil, err
	}

	for i := range labels.TextStyle {
		labels.TextStyle[i] = styled(labels.TextStyle[i], 9)
	}

	labels.Offset = vg.Point{X: 4, Y: -3}
	p.Add(labels)
	p.NominalY(names...)
	p.HideX()
	p.Title.Padding = 4
	p.X.Min, p.Y.Tick.Label = 0, styled(p.Y.Tick.Label, 9)

	return p, nil
}
