package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

const pauseIsIgnored = "processes under the middleware alone ignore the pause; they need Inbox.AddHandler"

func (a *app) writeProcesses(b *strings.Builder, all []inbox.Process) {
	if len(all) == 0 {
		b.WriteString("No process has reported: only Inbox.Plugin and Inbox.Run write heartbeats.\n")
	}

	b.WriteString(a.formatTable("HOST PID STATE HEARTBEAT STARTED", convertAll(all, processRow)))

	for _, p := range all {
		a.writeFailing(b, p)
	}
}

func processRow(p inbox.Process) []string {
	state := string(p.State)
	if p.Replaced {
		state = "replaced"
	}

	names := convertAll(p.Consumers, func(c inbox.ProcessConsumer) string { return c.Consumer })

	return []string{
		p.Host, strconv.Itoa(p.PID), state, formatDuration(p.Silence) + " ago", ago(p.StartedAt),
		strings.TrimSpace(p.Program + " " + p.Version), strings.Join(names, ", "),
	}
}

// writeFailing lists the events that a process expects to be delivered again.
func (a *app) writeFailing(b *strings.Builder, p inbox.Process) {
	for _, e := range p.Failing {
		if e.Expected {
			fmt.Fprintf(b, "\nfailing: event %q of %q, %s in %s, last %s, pid %d on %s\n%s\n", e.EventID, e.Consumer,
				plural(e.Failures, "failure"), formatDuration(e.FailingFor), ago(e.LastFailure), p.PID,
				bridge.Escape(p.Host), a.indent(bridge.Escape(e.LastError)))
		}
	}
}

func durationOrDash(d time.Duration) string {
	if d == 0 {
		return "-"
	}

	return formatDuration(d)
}

// processStatus is the JSON form of a process. Fields are never removed or renamed.
type processStatus struct {
	ID             string                  `json:"id"`
	Host           string                  `json:"host"`
	PID            int                     `json:"pid"`
	Program        string                  `json:"program"`
	Version        string                  `json:"version"`
	LibraryVersion string                  `json:"library_version"`
	State          string                  `json:"state"`
	Replaced       bool                    `json:"replaced"`
	StartedAt      time.Time               `json:"started_at"`
	LastHeartbeat  time.Time               `json:"last_heartbeat"`
	Consumers      []processConsumerStatus `json:"consumers"`
	Failing        []failingEventStatus    `json:"failing"`
}

type failingEventStatus struct {
	Consumer       string    `json:"consumer"`
	Source         string    `json:"source"`
	EventID        string    `json:"event_id"`
	Failures       int64     `json:"failures"`
	FailingSeconds float64   `json:"failing_seconds"`
	LastFailure    time.Time `json:"last_failure"`
	LastError      string    `json:"last_error"`
	Expected       bool      `json:"expected"`
}

type processConsumerStatus struct {
	Consumer       string     `json:"consumer"`
	Subscribed     bool       `json:"subscribed,omitempty"`
	Unsubscribed   bool       `json:"unsubscribed,omitempty"`
	Succeeded      int64      `json:"succeeded"`
	Failed         int64      `json:"failed"`
	Duplicates     int64      `json:"duplicates"`
	LastSuccess    *time.Time `json:"last_success"`
	LastFailure    *time.Time `json:"last_failure"`
	FailingSeconds float64    `json:"failing_seconds"`
	Running        int        `json:"running"`
	LongestSeconds float64    `json:"longest_attempt_seconds"`
	LongestEventID string     `json:"longest_event_id,omitempty"`
	StuckEventID   string     `json:"stuck_event_id,omitempty"`
	StuckError     string     `json:"stuck_error,omitempty"`
	Unready        string     `json:"unready,omitempty"`
}

// activityStatus is the JSON form of a consumer's last hour. Its lists have one element per minute, the oldest first.
type activityStatus struct {
	Consumer   string    `json:"consumer"`
	From       time.Time `json:"from"`
	Succeeded  []int64   `json:"succeeded"`
	Failed     []int64   `json:"failed"`
	Duplicates []int64   `json:"duplicates"`
	Backlog    []*int64  `json:"backlog"` // null if it was not measured
}

func processStatusOf(p inbox.Process) processStatus {
	return processStatus{
		ID:             p.ID,
		Host:           p.Host,
		PID:            p.PID,
		Program:        p.Program,
		Version:        p.Version,
		LibraryVersion: p.LibraryVersion,
		State:          string(p.State),
		Replaced:       p.Replaced,
		StartedAt:      p.StartedAt,
		LastHeartbeat:  p.LastHeartbeat,
		Consumers:      convertAll(p.Consumers, processConsumerStatusOf),
		Failing:        convertAll(p.Failing, failingEventStatusOf),
	}
}

func failingEventStatusOf(e inbox.FailingEvent) failingEventStatus {
	return failingEventStatus{
		Consumer:       e.Consumer,
		Source:         e.Source,
		EventID:        e.EventID,
		Failures:       e.Failures,
		FailingSeconds: e.FailingFor.Seconds(),
		LastFailure:    e.LastFailure,
		LastError:      e.LastError,
		Expected:       e.Expected,
	}
}

func processConsumerStatusOf(c inbox.ProcessConsumer) processConsumerStatus {
	return processConsumerStatus{
		Consumer:       c.Consumer,
		Subscribed:     c.Subscribed,
		Unsubscribed:   c.Unsubscribed,
		Succeeded:      c.Succeeded,
		Failed:         c.Failed,
		Duplicates:     c.Duplicates,
		LastSuccess:    orNull(c.LastSuccess),
		LastFailure:    orNull(c.LastFailure),
		FailingSeconds: c.FailingFor.Seconds(),
		Running:        c.Running,
		LongestSeconds: c.LongestAttempt.Seconds(),
		LongestEventID: c.LongestEventID,
		StuckEventID:   c.StuckEventID,
		StuckError:     c.StuckError,
		Unready:        c.Unready,
	}
}

func activityStatusOf(a inbox.Activity) activityStatus {
	s := activityStatus{Consumer: a.Consumer, From: a.Minutes[0].Start, Backlog: make([]*int64, len(a.Minutes))}

	for i, m := range a.Minutes {
		s.Succeeded = append(s.Succeeded, m.Succeeded)
		s.Failed = append(s.Failed, m.Failed)
		s.Duplicates = append(s.Duplicates, m.Duplicates)

		if m.HasBacklog {
			s.Backlog[i] = &m.Backlog
		}
	}

	return s
}
