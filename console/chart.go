package console

import (
	"fmt"
	"slices"
	"strings"
)

// A chart's paths are in these units. The browser stretches them to the available space; the axes are HTML, so their
// labels keep their size.
const (
	columnWidth = 10
	barWidth    = 8
	chartHeight = 100

	// leastHeight keeps a single failure visible beside thousands of successes.
	leastHeight = 2
)

// series has a value for each minute, the oldest first.
type series struct {
	Name   string // the label in the legend
	Class  string // selects the colour
	Values []int64
}

// Total is the sum of all minutes.
func (s series) Total() (total int64) {
	for _, n := range s.Values {
		total += n
	}

	return total
}

// chart shows series minute by minute.
type chart struct {
	Layers  []layer
	Columns []column
	Most    int64   // the highest value of a minute
	Ticks   []int64 // the labels of the vertical axis, from the top down to 0
}

// layer is a series with its SVG path.
type layer struct {
	series
	Path string
}

// column is the area of one minute in a chart. Text is the tooltip with that minute's values.
type column struct {
	X    int
	Text string
}

// ViewBox is the SVG attribute for the chart's paths.
func (c chart) ViewBox() string {
	return fmt.Sprintf("0 0 %d %d", len(c.Columns)*columnWidth, chartHeight)
}

// newBarChart stacks series of equal length, the first at the bottom.
func newBarChart(stack ...series) *chart {
	minutes := len(stack[0].Values)
	sums := make([]int64, minutes)

	for _, s := range stack {
		for i, n := range s.Values {
			sums[i] += n
		}
	}

	c := newChart(sums)
	paths := make([]strings.Builder, len(stack))

	for i := range minutes {
		var (
			base   float64
			values []string
		)

		for j, s := range stack {
			if n := s.Values[i]; n > 0 {
				height := c.heightOf(n)
				// The path moves to the lower left corner of the bar, draws up, right and down, and closes the shape.
				// In SVG, y grows downwards.
				fmt.Fprintf(&paths[j], "M%d %.1fv-%.1fh%dv%.1fz",
					i*columnWidth+1, chartHeight-base, height, barWidth, height)

				base += height
				values = append(values, number(n)+" "+s.Name)
			}
		}

		if len(values) == 0 {
			values = []string{"none"}
		}

		c.Columns[i].Text += strings.Join(values, ", ")
	}

	for j, s := range stack {
		c.Layers = append(c.Layers, layer{s, paths[j].String()})
	}

	return c
}

// newLineChart draws a series as a line, with a gap for each minute that was not measured.
func newLineChart(s series, measured []bool) *chart {
	c := newChart(s.Values)

	var path strings.Builder

	afterGap := true

	for i, n := range s.Values {
		if !measured[i] {
			c.Columns[i].Text += "not measured"
			afterGap = true

			continue
		}

		x := i*columnWidth + columnWidth/2
		y := chartHeight - c.heightOf(n)
		if afterGap {
			fmt.Fprintf(&path, "M%d %.1f", x, y) // the zero-length line that follows draws a lone point as a dot
		}

		fmt.Fprintf(&path, "L%d %.1f", x, y)

		c.Columns[i].Text += number(n) + " " + s.Name
		afterGap = false
	}

	c.Layers = []layer{{s, path.String()}}

	return c
}

// newChart returns a chart without layers, whose axes fit the values.
func newChart(values []int64) *chart {
	c := &chart{Most: slices.Max(values)}
	c.Ticks = ticksFor(c.Most)

	for i := range values {
		when := "This minute: "
		if age := len(values) - 1 - i; age > 0 {
			when = fmt.Sprintf("%d min ago: ", age)
		}

		c.Columns = append(c.Columns, column{i * columnWidth, when})
	}

	return c
}

func (c chart) heightOf(n int64) float64 {
	if n == 0 {
		return 0
	}

	return max(leastHeight, float64(n)*chartHeight/float64(c.Ticks[0]))
}

// ticksFor returns the labels of an axis that covers 0 to most, the highest first. The axis has up to four steps, whose
// size is 1, 2 or 5 times a power of ten.
func ticksFor(most int64) (ticks []int64) {
	const maxSteps = 4

	for power := int64(1); ; power *= 10 {
		for _, step := range []int64{power, 2 * power, 5 * power} {
			if steps := (most-1)/step + 1; steps <= maxSteps {
				for i := max(steps, 1); i >= 0; i-- {
					ticks = append(ticks, i*step)
				}

				return ticks
			}
		}
	}
}
