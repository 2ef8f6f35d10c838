package advice

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

//nolint:paralleltest // AllocsPerRun counts the allocations of all goroutines
func TestSuccessful_message_allocates_nothing(t *testing.T) {
	var (
		log        = &Log{Logger: watermill.NopLogger{}}
		broadcasts = &Broadcasts{Log: log}
		ev         = identity.Event{Consumer: "cache", ID: "e1"}
		msg        = message.NewMessage(ev.ID, nil)
		keys       []identity.Key
	)

	for n := range 1001 {
		keys = append(keys, keyOf(n))
	}

	broadcasts.NoteDuplicate(t.Context(), ev.Consumer, keyOf(-1)) // creates the table of seen events

	// The result is rounded down, which leaves out the messages that CheckEventID samples.
	allocations := testing.AllocsPerRun(len(keys)-1, func() {
		log.CheckEventID(msg, ev)
		log.CheckOutputs(ev, nil)
		broadcasts.NoteAttempt(ev.Consumer, keys[0])
		keys = keys[1:]
	})
	if allocations > 0 {
		t.Errorf("a message causes %v allocations", allocations)
	}
}

func TestWarnEvery_repeats_a_warning_once_per_interval_and_consumer(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		logger := watermill.NewCaptureLogger()
		log := &Log{Logger: logger}

		for range 3 * 60 {
			log.WarnEvery(time.Minute, Collision, identity.Event{Consumer: "cache"}, nil)
			log.WarnEvery(time.Minute, Collision, identity.Event{Consumer: "mailer"}, nil)
			time.Sleep(time.Second)
		}

		if got := len(logger.Captured()[watermill.ErrorLogLevel]); got != 6 {
			t.Errorf("two consumers got %d warnings in three minutes, want 6", got)
		}
	})
}
