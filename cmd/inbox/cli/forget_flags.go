package cli

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// windowFlags are the flags of inbox forget that concern a window.
type windowFlags struct {
	since, until        timeFlag
	all, list           bool
	unfinished, results choiceFlag
}

func (f *windowFlags) addTo(c *cobra.Command) {
	c.Flags().Var(&f.since, "since", "events handled at or after this time, or in this last duration")
	c.Flags().Var(&f.until, "until", "events handled before this time (default: now)")
	c.Flags().BoolVar(&f.all, "all", false, "events of any age, instead of --since")
	c.Flags().Var(&f.unfinished, "unfinished", "keep or delete stored messages and blocking dead letters")
	c.Flags().Var(&f.results, "results", "keep or delete the results of Once")
	c.Flags().BoolVar(&f.list, "list", false, "print the time, source and id of each event to forget")
}

// timeFlag is a time with a zone, or a duration that means that long ago. Its zero value is a missing flag.
type timeFlag struct {
	at  time.Time
	age time.Duration
}

func (f *timeFlag) Set(text string) error {
	text = strings.TrimSpace(text)

	if at, err := time.Parse(time.RFC3339Nano, text); err == nil {
		*f = timeFlag{at: at}
	} else if age, err := parseDuration(text); err == nil {
		*f = timeFlag{age: age}
	} else {
		return errors.New("want a time with a zone, such as 2027-01-08T09:00:00Z or 2027-01-08T10:00:00+01:00, " +
			"or a duration such as 2h, which means that long ago")
	}

	if !f.isSet() { // a script's unset variable must not widen the window
		return errors.New("must not be zero")
	}

	return nil
}

func (f *timeFlag) isSet() bool { return !f.at.IsZero() || f.age != 0 }

// resolve returns the flag's time, or the zero time if it is missing.
func (f *timeFlag) resolve(now time.Time) time.Time {
	if f.age != 0 {
		return now.Add(-f.age)
	}

	return f.at
}

func (*timeFlag) String() string { return "" }
func (*timeFlag) Type() string   { return "time" }

type choiceFlag inbox.Choice

func (f *choiceFlag) Set(text string) error {
	*f = choiceFlag(text)
	if choice := inbox.Choice(text); choice != inbox.ChoiceKeep && choice != inbox.ChoiceDelete {
		return errors.New("want keep or delete")
	}

	return nil
}

func (f *choiceFlag) String() string { return string(*f) }
func (*choiceFlag) Type() string     { return "keep|delete" }
