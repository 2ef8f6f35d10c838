package worker

import (
	"errors"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/internal/store/queue"
)

func TestJudgeAttempt(t *testing.T) {
	t.Parallel()

	const expired, maxAttempts = queue.LeaseExpired, 5

	mark := errSuspect.Error()

	for name, c := range map[string]struct {
		leased             queue.Leased
		suspect, exhausted bool
	}{
		"ordinary failures":                  {leased: queue.Leased{Attempts: 5, LastError: "no customer"}},
		"one crash":                          {leased: queue.Leased{Attempts: 4, LastError: expired + "no customer"}},
		"two crashes":                        {leased: queue.Leased{Attempts: 3, LastError: expired + expired}, suspect: true},
		"a crash before the last attempt":    {leased: queue.Leased{Attempts: 5, LastError: expired}, suspect: true},
		"a shared crash in the last attempt": {leased: queue.Leased{Attempts: 6, LastError: expired}, suspect: true},
		"the extra attempt":                  {leased: queue.Leased{Attempts: 6, LastError: mark}, suspect: true},
		"a lone crash":                       {leased: queue.Leased{Attempts: 4, LastError: expired + mark}, suspect: true},
		"a lone crash in the last attempt":   {leased: queue.Leased{Attempts: 6, LastError: expired + mark}, exhausted: true},
		"a lowered limit":                    {leased: queue.Leased{Attempts: 9, LastError: "no customer"}, exhausted: true},
		"unpublished outputs":                {leased: queue.Leased{Attempts: 9, LastError: expired + mark, Processed: true}},
	} {
		if suspect, err := judgeAttempt(c.leased, maxAttempts); suspect != c.suspect || (err != nil) != c.exhausted {
			t.Errorf("%s: suspect %t, error %v", name, suspect, err)
		}
	}
}

func TestLastErrorOfKeepsHandlersErrorsOutOfTheCrashRecord(t *testing.T) {
	t.Parallel()

	for _, text := range []string{queue.LeaseExpired + queue.LeaseExpired + "at the car rental", errSuspect.Error()} {
		if stored := lastErrorOf(errors.New(text)); parseCrashRecord(stored) != (crashRecord{}) || !strings.HasSuffix(stored, text) {
			t.Errorf("%q is stored as %q", text, stored)
		}
	}

	if !parseCrashRecord(lastErrorOf(errSuspect)).marked {
		t.Error("a suspect has lost its mark")
	}
}
