package cli

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// eventFlags has the flags that identify an event together with its id.
type eventFlags struct {
	consumer, source, at string
}

func (f *eventFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.consumer, "consumer", "", "name of the handler or subscriber")
	c.Flags().StringVar(&f.source, "source", "", "the event's source, usually its topic")
	c.Flags().StringVar(&f.at, "time", "",
		"the event's time as 2006-01-02T15:04:05.999Z, if it came from WithEventTime")
}

func (f *eventFlags) event(id string) (inbox.Event, error) {
	ev := inbox.Event{Consumer: f.consumer, Source: f.source, ID: trimLineEnd(id)}
	if ev.ID == "" {
		return ev, usage("the event id is empty")
	}

	if f.at != "" {
		at, err := time.Parse(time.RFC3339Nano, f.at)
		if err != nil {
			return ev, usage("--time: %w", err)
		}

		ev.Time = at
	}

	return ev, nil
}
