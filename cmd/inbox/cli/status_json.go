package cli

import (
	"time"

	"github.com/watermill-inbox/inbox"
)

// status is the output of inbox status --json. Fields are never removed or renamed.
type status struct {
	Consumers       []consumerStatus `json:"consumers"`
	Upkeep          []dutyStatus     `json:"upkeep"`
	Paused          []string         `json:"paused"` // the names of the paused consumers
	Partitions      int              `json:"partitions"`
	OldestPartition *time.Time       `json:"oldest_partition_ends,omitempty"`
	Bytes           int64            `json:"bytes"`
	Processes       []processStatus  `json:"processes"`
	Activity        []activityStatus `json:"activity"`
	Stalls          []string         `json:"stalls"` // a sentence for each alarm
	Health          []healthStatus   `json:"health"`

	Unpublished []unpublishedStatus `json:"unpublished"`
	// PauseIgnored has the consumers of Paused that keep running under the middleware alone.
	PauseIgnored []string `json:"pause_ignored,omitempty"`

	Pauses map[string]attribution `json:"pauses"` // by consumer
}

func statusOf(health inbox.Health, activity []inbox.Activity) status {
	stats := health.Stats
	s := status{
		Consumers: convertAll(stats.Consumers, consumerStatusOf), Upkeep: convertAll(stats.Upkeep, dutyStatusOf),
		Paused: append([]string{}, stats.Paused...), Pauses: map[string]attribution{},
		Partitions: stats.Partitions, OldestPartition: orNull(stats.OldestPartition), Bytes: stats.Bytes,
		Processes: convertAll(health.Processes, processStatusOf), Activity: convertAll(activity, activityStatusOf),
		Stalls: alarms(health), Health: convertAll(health.Consumers, healthStatusOf),
		Unpublished: convertAll(stats.Unpublished, unpublishedStatusOf),
	}

	for consumer, p := range stats.Pauses {
		s.Pauses[consumer] = attribution(p)
	}

	for _, consumer := range stats.Paused {
		if healthOf(health, consumer).IgnoresPause {
			s.PauseIgnored = append(s.PauseIgnored, consumer)
		}
	}

	return s
}

type consumerStatus struct {
	Consumer      string  `json:"consumer"`
	Received      int64   `json:"received"`
	Leased        int64   `json:"leased"`
	Waiting       int64   `json:"waiting"`
	Dead          int64   `json:"dead"`
	OldestSeconds float64 `json:"oldest_unprocessed_seconds"`
	AtLeast       bool    `json:"at_least"`
	BlockedKeys   int64   `json:"blocked_keys"`
	Collisions    int64   `json:"collisions"`
	Refused       int64   `json:"refused"`
}

func consumerStatusOf(c inbox.ConsumerStats) consumerStatus {
	return consumerStatus{
		Consumer:      c.Consumer,
		Received:      c.Received,
		Leased:        c.Leased,
		Waiting:       c.Waiting,
		Dead:          c.Dead,
		OldestSeconds: c.OldestUnprocessed.Seconds(),
		AtLeast:       c.AtLeast,
		BlockedKeys:   c.BlockedKeys,
		Collisions:    c.Collisions,
		Refused:       c.Refused,
	}
}

type dutyStatus struct {
	Duty        string     `json:"duty"`
	LastSuccess *time.Time `json:"last_success"`
	LastFailure *time.Time `json:"last_failure"`
	LastError   string     `json:"last_error,omitempty"`
}

func dutyStatusOf(u inbox.UpkeepStats) dutyStatus {
	return dutyStatus{u.Duty, orNull(u.LastSuccess), orNull(u.LastFailure), u.LastError}
}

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

// unpublishedStatus is the JSON form of a consumer's unpublished messages. Fields are never removed or renamed.
type unpublishedStatus struct {
	Consumer      string  `json:"consumer"`
	Events        int64   `json:"events"`
	OldestSeconds float64 `json:"oldest_seconds"`
	LastError     string  `json:"last_error"`
	AtLeast       bool    `json:"at_least"`
}

func unpublishedStatusOf(u inbox.UnpublishedStats) unpublishedStatus {
	return unpublishedStatus{u.Consumer, u.Events, u.Oldest.Seconds(), u.LastError, u.AtLeast}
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

// activityStatus is the JSON form of a consumer's last hour. Its lists have one element per minute, the oldest first.
type activityStatus struct {
	Consumer   string    `json:"consumer"`
	From       time.Time `json:"from"`
	Succeeded  []int64   `json:"succeeded"`
	Failed     []int64   `json:"failed"`
	Duplicates []int64   `json:"duplicates"`
	Backlog    []*int64  `json:"backlog"` // null if it was not measured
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
