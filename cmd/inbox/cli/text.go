package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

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

func durationOrDash(d time.Duration) string {
	if d == 0 {
		return "-"
	}

	return formatDuration(d)
}

// formatCount marks a lower bound with a plus sign.
func formatCount(n int64, atLeast bool) string {
	if atLeast && n > 0 {
		return strconv.FormatInt(n, 10) + "+"
	}

	return strconv.FormatInt(n, 10)
}

// quoteFirstNames returns up to five quoted names, separated by commas.
func quoteFirstNames(names []string) string {
	const most = 5

	list := fmt.Sprintf("%q", names[:min(len(names), most)])
	list = strings.ReplaceAll(strings.Trim(list, "[]"), " ", ", ")

	if len(names) > most {
		list += ", ..."
	}

	return list
}
