package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// defaultTolerance makes Inbox.Health use its own limits for how long a problem may last before it raises an alarm.
const defaultTolerance time.Duration = 0

// healthStatus is the JSON form of a consumer's health. Fields are never removed or renamed.
type healthStatus struct {
	Consumer string       `json:"consumer"`
	State    string       `json:"state"`
	Cause    string       `json:"cause,omitempty"`
	Since    *time.Time   `json:"since"`
	Alarm    bool         `json:"alarm"`
	EventID  string       `json:"event_id,omitempty"`
	Ready    int          `json:"ready_processes"`
	Mark     string       `json:"mark,omitempty"`
	Marked   *attribution `json:"marked,omitempty"`
}

func healthStatusOf(c inbox.ConsumerHealth) healthStatus {
	s := healthStatus{
		Consumer: c.Consumer,
		State:    string(c.State),
		Cause:    c.Cause,
		Since:    orNull(c.Since),
		Alarm:    c.Alarm,
		EventID:  c.EventID,
		Ready:    c.Ready,
		Mark:     string(c.Mark),
	}
	if c.Mark != inbox.MarkNone {
		s.Marked = (*attribution)(&c.Marked)
	}

	return s
}

// describeProblem returns a sentence about a consumer that raises an alarm.
func describeProblem(c inbox.ConsumerHealth) string {
	return fmt.Sprintf("%q is %s (%s): %s", c.Consumer, c.State, formatDuration(c.For), c.Cause)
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

// healthOf returns the health of a consumer, or the zero value if the consumer is unknown.
func healthOf(h inbox.Health, consumer string) inbox.ConsumerHealth {
	if i := slices.IndexFunc(h.Consumers, func(c inbox.ConsumerHealth) bool { return c.Consumer == consumer }); i >= 0 {
		return h.Consumers[i]
	}

	return inbox.ConsumerHealth{}
}

// writeHealth lists each consumer's state, with its counts of the last hour.
func (a *app) writeHealth(b *strings.Builder, h inbox.Health, activity []inbox.Activity) {
	counts := make(map[string]inbox.ActivityMinute)

	for _, consumer := range activity {
		var sum inbox.ActivityMinute
		for _, m := range consumer.Minutes {
			sum.Succeeded += m.Succeeded
			sum.Failed += m.Failed
			sum.Duplicates += m.Duplicates
		}

		counts[consumer.Consumer] = sum
	}

	var rows [][]string

	for _, c := range h.Consumers {
		// Without any heartbeat, this row would only repeat what writeProcesses prints: no process has reported.
		if c.State == inbox.HealthUnknown && len(h.Processes) == 0 {
			continue
		}

		n := counts[c.Consumer]
		mark := ""
		if c.Mark != inbox.MarkNone && !c.Alarm {
			mark = fmt.Sprintf("marked as %s %s%s",
				c.Mark, ago(c.Marked.At), describeAuthor(c.Marked.By, c.Marked.Reason))
		}

		rows = append(rows, []string{
			c.Consumer, string(c.State), durationOrDash(c.For), strconv.Itoa(c.Ready),
			fmt.Sprint(n.Succeeded), fmt.Sprint(n.Failed), fmt.Sprint(n.Duplicates), c.Cause, mark,
		})
	}

	if len(rows) == 0 {
		return
	}

	b.WriteString(a.formatTable("CONSUMER STATE FOR READY HANDLED FAILED DUPLICATES", rows))

	i := slices.IndexFunc(h.Consumers, func(c inbox.ConsumerHealth) bool { return c.State == inbox.HealthDown })
	if i >= 0 {
		fmt.Fprintf(b, "If a consumer was removed on purpose: inbox mark %s retired\n",
			bridge.Escape(h.Consumers[i].Consumer))
	}

	b.WriteString("\n")
}

// healthFindings returns a finding of inbox doctor for each consumer that raises an alarm, unless a backlog is the
// cause. Inbox.Check does not report these findings, because a service calls Check when it starts, before its own
// heartbeat has reported its consumers.
func healthFindings(h inbox.Health) (findings []inbox.Finding) {
	for _, c := range h.Consumers {
		fix := "see \"Is a consumer working?\" in docs/troubleshooting.md"
		if c.State == inbox.HealthDown {
			fix = fmt.Sprintf("start its service; if that is off on purpose, run inbox mark %[1]s retired, "+
				"or inbox mark %[1]s scales-to-zero", c.Consumer)
		}

		// A backlog endangers no guarantee, so it is no finding. A paused consumer with a backlog has the state
		// HealthPaused instead of HealthBehind. Inbox.Check has its own findings for due messages that are paused, or
		// that no process serves.
		isBacklog := c.State == inbox.HealthBehind || c.State == inbox.HealthPaused
		if c.Alarm && !isBacklog {
			findings = append(findings, inbox.Finding{Name: "consumer", Problem: describeProblem(c), Fix: fix})
		}
	}

	return findings
}
