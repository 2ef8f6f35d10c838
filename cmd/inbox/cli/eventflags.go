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

func (w *eventFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&w.consumer, "consumer", "", "name of the handler or subscriber")
	c.Flags().StringVar(&w.source, "source", "", "the event's source, usually its topic")
	c.Flags().StringVar(&w.at, "time", "",
		"the event's time as 2006-01-02T15:04:05.999Z, if it came from WithEventTime")
}

func (w *eventFlags) event(id string) (inbox.Event, error) {
	ev := inbox.Event{Consumer: w.consumer, Source: w.source, ID: trimLineEnd(id)}
	if ev.ID == "" {
		return ev, usage("the event id is empty")
	}

	if w.at != "" {
		at, err := time.Parse(time.RFC3339Nano, w.at)
		if err != nil {
			return ev, usage("--time: %w", err)
		}

		ev.Time = at
	}

	return ev, nil
}
