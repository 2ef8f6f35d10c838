package console

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// activityChart has a bar for each minute of the last hour, with the failures on top of the successes, and a line for the backlog.
// Its paths are for SVG images of barsWidth x barsHeight.
type activityChart struct {
	SucceededBars, FailedBars, BacklogLine string

	Succeeded, Failed, Duplicates int64 // in the whole hour
	MostAttempts, MostBacklog     int64 // in one minute
}

func newActivityChart(a inbox.Activity) *activityChart {
	c := new(activityChart)

	for _, m := range a.Minutes {
		c.Succeeded, c.Failed, c.Duplicates = c.Succeeded+m.Succeeded, c.Failed+m.Failed, c.Duplicates+m.Duplicates
		c.MostAttempts, c.MostBacklog = max(c.MostAttempts, m.Succeeded+m.Failed), max(c.MostBacklog, m.Backlog)
	}

	var succeeded, failed, backlog strings.Builder

	for i, m := range a.Minutes {
		x := 3 * i
		red := barHeight(m.Failed, c.MostAttempts)
		blue := min(barHeight(m.Succeeded, c.MostAttempts), barsHeight-red)

		if blue > 0 {
			fmt.Fprintf(&succeeded, "M%d %dv-%.1fh2v%.1fz", x, barsHeight, blue, blue)
		}

		if red > 0 {
			fmt.Fprintf(&failed, "M%d %.1fv-%.1fh2v%.1fz", x, barsHeight-blue, red, red)
		}

		if m.HasBacklog { // a minute without a measurement leaves a gap
			command := "M"
			if i > 0 && a.Minutes[i-1].HasBacklog {
				command = "L"
			}

			fmt.Fprintf(&backlog, "%s%d %.1fh2", command, x, barsHeight-barHeight(m.Backlog, c.MostBacklog))
		}
	}

	c.SucceededBars, c.FailedBars, c.BacklogLine = succeeded.String(), failed.String(), backlog.String()

	return c
}

// barHeight keeps a single event visible beside thousands.
func barHeight(n, most int64) float64 {
	if n == 0 {
		return 0
	}

	return max(1, float64(n)*barsHeight/float64(most))
}

// processesPage lists the processes that write heartbeats.
type processesPage struct {
	Processes []inbox.Process
	Stalls    []string
}

func (c *console) processes(ctx context.Context, _ *http.Request) (any, error) {
	found, err := c.ib.Processes(ctx)

	return processesPage{found, stallsOf(found)}, err
}

func stallsOf(processes []inbox.Process) (stalls []string) {
	for _, p := range processes {
		stalls = append(stalls, p.Stalls(0)...)
	}

	return stalls
}
