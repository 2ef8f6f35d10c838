package cli

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// durationFlag is a non-negative duration in Go's syntax, extended by days, weeks and spelled-out units.
type durationFlag time.Duration

func (d *durationFlag) Set(text string) error {
	parsed, err := parseDuration(strings.TrimSpace(text))
	*d = durationFlag(parsed)

	return err
}

func (d *durationFlag) String() string {
	if *d == 0 {
		return ""
	}

	return formatDuration(time.Duration(*d))
}

func (d *durationFlag) Type() string { return "duration" }

var (
	durationTerm  = regexp.MustCompile(`^(\d*\.?\d+) *([A-Za-z]+),? *`)
	durationUnits = map[time.Duration][]string{
		time.Millisecond: {"ms"},
		time.Second:      {"s", "sec", "secs", "second", "seconds"},
		time.Minute:      {"m", "min", "mins", "minute", "minutes"},
		time.Hour:        {"h", "hr", "hrs", "hour", "hours"},
		day:              {"d", "day", "days"},
		7 * day:          {"w", "wk", "wks", "week", "weeks"},
	}

	errDurationSyntax = errors.New("want numbers with units, such as 30d, 1w or 1d12h: w (weeks), d (days), " +
		"h (hours), m (minutes), s (seconds)")
)

func parseDuration(text string) (time.Duration, error) {
	if strings.HasPrefix(text, "-") {
		return 0, errors.New("must not be negative")
	}

	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}

	var total float64

	text = strings.TrimPrefix(text, "+")
	for {
		term := durationTerm.FindStringSubmatch(text)
		if term == nil {
			return 0, errDurationSyntax
		}

		unit, err := parseUnit(term[2])
		if err != nil {
			return 0, err
		}

		n, err := strconv.ParseFloat(term[1], 64)
		total += n * float64(unit)
		if err != nil || total >= math.MaxInt64 {
			return 0, fmt.Errorf("must not exceed %d days", int64(math.MaxInt64/day))
		}

		text = text[len(term[0]):]
		if text == "" {
			return time.Duration(math.Round(total)), nil
		}
	}
}

func parseUnit(name string) (time.Duration, error) {
	lower := strings.ToLower(name)
	// A capital M may mean months, so it must not be read as minutes.
	if name == "M" || strings.HasPrefix(lower, "mo") || strings.HasPrefix(lower, "y") {
		return 0, errors.New("months and years vary in length: use days, such as 30d or 365d")
	}

	for unit, names := range durationUnits {
		if slices.Contains(names, lower) {
			return unit, nil
		}
	}

	return 0, errDurationSyntax
}

// spellDuration writes out the unit, so that a reader notices if "1m" was meant as a month.
func spellDuration(d time.Duration) string {
	switch {
	case d == 0 || d%time.Second != 0:
		return d.String()
	case d%day == 0:
		return plural(int64(d/day), "day")
	case d%time.Hour == 0:
		return plural(int64(d/time.Hour), "hour")
	case d%time.Minute == 0:
		return plural(int64(d/time.Minute), "minute")
	default:
		return plural(int64(d/time.Second), "second")
	}
}
