package cli

import (
	"time"

	"github.com/watermill-inbox/inbox"
)

// entry is the JSON form of an event. Fields are never removed or renamed.
type entry struct {
	Key         string            `json:"key"`
	Consumer    string            `json:"consumer"`
	Source      string            `json:"source"`
	EventID     string            `json:"event_id"`
	EventType   string            `json:"event_type"`
	State       string            `json:"state"`
	Topic       string            `json:"topic,omitempty"`
	ReceivedAt  *time.Time        `json:"received_at"`
	ProcessedAt *time.Time        `json:"processed_at"`
	Attempts    int               `json:"attempts"`
	Rejected    bool              `json:"rejected,omitempty"`  // the dead letter still had attempts left
	Collision   bool              `json:"collision,omitempty"` // the dead letter is a collision letter
	Refused     bool              `json:"refused,omitempty"`   // the dead letter is the letter of a refused event
	LastError   string            `json:"last_error,omitempty"`
	NextAttempt *time.Time        `json:"next_attempt_at,omitempty"`
	DeadAt      *time.Time        `json:"dead_at,omitempty"`
	Outputs     int               `json:"outputs,omitempty"` // the number of outputs still saved
	Steps       []string          `json:"steps,omitempty"`   // the steps whose results are kept
	MessageUUID string            `json:"message_uuid,omitempty"`
	Metadata    map[string]string `json:"metadata,omitempty"`
	Payload     []byte            `json:"payload,omitempty"`          // in base64
	Original    []byte            `json:"original_payload,omitempty"` // the payload before the first edit
	Edits       []attribution     `json:"edits,omitempty"`
	Revision    string            `json:"revision,omitempty"`
	Blocking    bool              `json:"blocking,omitempty"`
	OrderingKey string            `json:"ordering_key,omitempty"` // the key that this dead letter blocks
	Behind      int64             `json:"behind,omitempty"`       // how many messages wait behind it
	FoundIn     string            `json:"found_in,omitempty"`     // the part that inbox search has matched
	History     []historyRecord   `json:"history,omitempty"`
	Resolution  *resolution       `json:"resolution,omitempty"` // how the event was given up
	Erasure     *resolution       `json:"erasure,omitempty"`
	Unpublished *time.Time        `json:"unpublished_since,omitempty"`
}

// entryOf returns the JSON form of an entry, without its payloads and metadata.
func entryOf(e inbox.Entry) entry {
	j := entry{
		Key:         e.Key.String(),
		Consumer:    e.Event.Consumer,
		Source:      e.Event.Source,
		EventID:     e.Event.ID,
		EventType:   e.Event.Type,
		State:       string(e.State),
		Topic:       e.Topic,
		ReceivedAt:  orNull(e.ReceivedAt),
		ProcessedAt: orNull(e.ProcessedAt),
		Attempts:    e.Attempts,
		Rejected:    e.Rejected,
		Collision:   e.Collision,
		Refused:     e.Refused,
		LastError:   e.LastError,
		NextAttempt: orNull(e.NextAttemptAt),
		DeadAt:      orNull(e.DeadAt),
		Outputs:     len(e.Outputs),
		Steps:       e.Steps,
		Revision:    e.Revision,
		Blocking:    e.Blocking,
		History:     convertAll(e.History, historyRecordOf),
		Resolution:  resolutionOf(e.Resolution),
		Erasure:     resolutionOf(e.Erasure),
		OrderingKey: e.OrderingKey,
		Behind:      e.Behind,
		Unpublished: orNull(e.UnpublishedSince),
		Edits:       convertAll(e.Edits, attributionOf),
	}

	if e.Message != nil {
		j.MessageUUID = e.Message.UUID
	}

	return j
}

// entryWithPayloadsOf returns the JSON form of an entry, including its payloads and metadata.
func entryWithPayloadsOf(e inbox.Entry) entry {
	j := entryOf(e)

	if e.Original != nil {
		j.Original = e.Original.Payload
	}

	if e.Message != nil {
		j.Metadata = e.Message.Metadata
		j.Payload = e.Message.Payload
	}

	return j
}

// historyRecord is the JSON form of a history record. Fields are never removed or renamed.
type historyRecord struct {
	At      time.Time `json:"at"`
	Kind    string    `json:"kind"`
	Attempt int       `json:"attempt,omitempty"`
	Seconds float64   `json:"duration_seconds,omitempty"`
	Error   string    `json:"error,omitempty"`
	Stack   string    `json:"stack,omitempty"`
}

func historyRecordOf(r inbox.HistoryRecord) historyRecord {
	return historyRecord{r.At, string(r.Kind), r.Attempt, r.Duration.Seconds(), r.Error, r.Stack}
}

// resolution is the JSON form of a resolution. Fields are never removed or renamed.
type resolution struct {
	Kind    string    `json:"kind"`
	At      time.Time `json:"at"`
	By      string    `json:"by,omitempty"`
	Reason  string    `json:"reason,omitempty"`
	Handled bool      `json:"handled,omitempty"` // only the outputs were given up
}

func resolutionOf(r *inbox.Resolution) *resolution {
	if r == nil {
		return nil
	}

	return &resolution{string(r.Kind), r.At, r.By, r.Reason, r.Handled}
}

// attribution is the JSON form of an attribution. Fields are never removed or renamed.
type attribution struct {
	At     time.Time `json:"at"`
	By     string    `json:"by,omitempty"`
	Reason string    `json:"reason,omitempty"`
}

func attributionOf(a inbox.Attribution) attribution { return attribution(a) }

func orNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}

	return &t
}
