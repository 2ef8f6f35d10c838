package combinations_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// observation is everything that the test compares about an event.
type observation struct {
	State    inbox.State // "": not on record
	Attempts int
	Rejected bool
	Payload  string // as stored

	Resolution inbox.ResolutionKind // "": not given up

	Effects, EditedEffects, SiblingEffects, ForbiddenEffects int
	ProviderCalls, Duplicates, Collisions, Broadcasts        int
	Returned, Sent, SentForbidden                            int // copies that the broker has received
	PoisonCopies, PoisonEffects                              int
	Nacks                                                    int // of the ordinary service's failed handlers
	SilentFailures                                           int // errors of live deliveries that the router does not log; the model never expects any
	KeptCollision, KeptRefusal                               bool
}

// differences returns a line for each event that is not as the model predicts.
func (s *service) differences(t *testing.T, m *model) (lines []string) {
	t.Helper()

	entries, collisions := make(map[string]inbox.Entry), make(map[string]bool)
	refused := make(map[string]bool)

	for _, entry := range testdb.Entries(t, s.Inbox, inbox.Filter{Consumer: consumer}) {
		entries[entry.Event.ID] = entry

		if id, _, found := strings.Cut(entry.Event.ID, "#"); entry.Refused {
			refused[id] = true
		} else if found {
			collisions[id] = collisions[id] || entry.State == inbox.StateDead

			if entry.State == inbox.StateDead && entry.Collision == s.has(keptCollisions) {
				lines = append(lines, fmt.Sprintf("%s has Collision %t", entry.Event.ID, entry.Collision))
			}
		}
	}

	effects := s.Effects(t)

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range m.events {
		entry, got := entries[e.id], s.noted[e.id]
		got.State, got.Attempts, got.Rejected = entry.State, entry.Attempts, entry.Rejected
		got.Effects, got.EditedEffects, got.SiblingEffects = effects[payloadOf(e.id)], effects[editedOf(e.id)], effects[siblingEffect+e.id]
		got.ForbiddenEffects, got.KeptCollision = effects[forbiddenEffect+e.id]+effects[alteredOf(e.id)], collisions[e.id]

		got.PoisonEffects, got.KeptRefusal = effects[poisonEffect+e.id], refused[e.id]

		if entry.Resolution != nil {
			got.Resolution = entry.Resolution.Kind
		}

		if entry.Message != nil {
			got.Payload = string(entry.Message.Payload)
		}

		if got != e.want {
			lines = append(lines, fmt.Sprintf("%s %+v:\n\tgot  %+v\n\twant %+v", e.id, e.script, got, e.want))
		}

		if e.queued && m.hasTurn(e) && time.Until(entry.NextAttemptAt) < time.Minute {
			lines = append(lines, e.id+" does not pause")
		}
	}

	return lines
}

// readTimeouts compares the new timeouts in the log with the current scripts. The hook Failed would miss a timeout
// after the commit, while the router publishes the outputs.
func (s *service) readTimeouts() {
	logs := s.Log.Errors()

	for _, log := range logs[s.logsRead:] {
		if log.Fields["warning"] == "handler-timed-out" && s.scriptOf(fmt.Sprint(log.Fields["event_id"])).action != hang {
			s.tooSlow = true
		}
	}

	s.logsRead = len(logs)
}

// awaitHealth waits until the consumer has that many ready processes, and one of the states.
func (s *service) awaitHealth(t *testing.T, ready int, states ...inbox.HealthState) {
	t.Helper()

	var got inbox.ConsumerHealth

	defer func() { t.Logf("health: %+v", got) }()

	require.Eventually(t, fmt.Sprintf("%d ready processes and a state in %v", ready, states), func() bool {
		health, err := s.Inbox.Health(t.Context(), 0)
		require.OK(t, err)

		if i := slices.IndexFunc(health.Consumers, func(c inbox.ConsumerHealth) bool { return c.Consumer == consumer }); i >= 0 {
			got = health.Consumers[i]
		}

		return got.Ready == ready && slices.Contains(states, got.State)
	})
}

// requireErased fails if the output of an event is stored under any key.
func (s *service) requireErased(t *testing.T, id string) {
	t.Helper()

	for _, stored := range s.Lines(t, "SELECT messages FROM "+s.Table("inbox_outputs")) {
		require.Equal(t, "an output of "+id+" remains after Erase", strings.Contains(stored, outputOf(id)), false)
	}
}

// expectedFailures are the names of the failures that scripts and deliveries cause.
var expectedFailures = []string{"dead-letter", "blocking-dead-letter", "handler-timed-out", "unpublished-outputs", "acked-unpublished", "resend-failed", "stricter-level"}

// checkWarnings fails unless the log has the warnings of the features, and no others.
func (s *service) checkWarnings(t *testing.T) {
	t.Helper()

	logs := s.Log.Errors()
	removeLogs := func(name string) (found bool) {
		n := len(logs)
		logs = slices.DeleteFunc(logs, func(log watermill.CapturedMessage) bool { return log.Fields["warning"] == name })

		return len(logs) < n
	}

	if isAddHandler(s.wiring) && s.mode == storeOrdered && !removeLogs("ordering-key-stores-all") {
		t.Error("no warning says that every message is stored")
	}

	if !s.has(silenced) {
		removeLogs("id-collision")

		if s.has(deadline) && s.has(idlePoisonQueue) && !removeLogs("timeout-outside") {
			t.Error("no warning names the Timeout beside a poison queue")
		}

		for _, f := range s.features {
			if f.warning != "" && !removeLogs(f.warning) {
				t.Errorf("the warning %s is missing", f.warning)
			}
		}
	}

	if s.has(renamed) || s.has(sharedFormerID) {
		removeLogs("broadcast") // a process of the old version has just handled some events, which may be the latest duplicates
	}

	for _, name := range expectedFailures {
		removeLogs(name)
	}

	if len(logs) > 0 {
		t.Errorf("the log has %d unexpected errors, such as %q: %v", len(logs), logs[0].Msg, logs[0].Err)
	}
}
