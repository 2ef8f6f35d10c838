package cli

import (
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// defaultTolerance makes Inbox.Health use its own limits for how long a problem may last before it raises an alarm.
const defaultTolerance time.Duration = 0

// healthOf returns the health of a consumer, or the zero value if the consumer is unknown.
func healthOf(h inbox.Health, consumer string) inbox.ConsumerHealth {
	if i := slices.IndexFunc(h.Consumers, func(c inbox.ConsumerHealth) bool { return c.Consumer == consumer }); i >= 0 {
		return h.Consumers[i]
	}

	return inbox.ConsumerHealth{}
}

// alarms returns a sentence for each consumer that needs attention.
func alarms(h inbox.Health) []string {
	sentences := []string{}

	for _, c := range h.Consumers {
		if c.Alarm {
			sentences = append(sentences, describeProblem(c))
		}
	}

	return sentences
}

// describeProblem returns a sentence about a consumer that raises an alarm.
func describeProblem(c inbox.ConsumerHealth) string {
	return fmt.Sprintf("%q is %s (%s): %s", c.Consumer, c.State, formatDuration(c.For), c.Cause)
}
