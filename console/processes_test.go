package console

import (
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
)

func TestAnEventThatFailsInSeveralProcessesIsListedOnce(t *testing.T) {
	t.Parallel()

	now := time.Now()
	other := inbox.FailingEvent{Key: inbox.Key{2}, Consumer: "billing", EventID: "e2", Failures: 1}

	got := failingEventsOf("billing", []inbox.Process{
		{Failing: []inbox.FailingEvent{
			other,
			{Key: inbox.Key{1}, Consumer: "billing", EventID: "e1", Failures: 2, FailingFor: time.Second, LastFailure: now, LastError: "new"},
		}},
		{Failing: []inbox.FailingEvent{
			{Key: inbox.Key{1}, Consumer: "billing", EventID: "e1", Failures: 3, FailingFor: time.Minute, LastFailure: now.Add(-time.Minute), Expected: true},
			{Key: inbox.Key{3}, Consumer: "mailer", EventID: "e1", Failures: 7},
		}},
	})

	want := []inbox.FailingEvent{
		{Key: inbox.Key{1}, Consumer: "billing", EventID: "e1", Failures: 5, FailingFor: 2 * time.Minute, LastFailure: now, LastError: "new", Expected: true},
		other,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
