package advice

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestOverlap(t *testing.T) {
	t.Parallel()

	// ( and ) begin and end a message from the broker, [ and ] a stored message.
	sequential := strings.Repeat("()", minSequential)

	for calls, want := range map[string]int{
		sequential + "[]()[]":        0,
		sequential + "[()][()]":      1,
		sequential + "[[]]":          1,
		"()[()]":                     0, // too early to tell
		"(())" + sequential + "[()]": 0, // the broker is concurrent anyway
	} {
		var (
			o      Overlap
			logger = watermill.NewCaptureLogger()
			log    = &Log{Logger: logger}
		)

		for _, c := range calls {
			if c == '(' || c == '[' {
				o.Begin(log, identity.Event{}, c == '(')
			} else {
				o.End(c == ')')
			}
		}

		if got := len(logger.Captured()[watermill.ErrorLogLevel]); got != want {
			t.Errorf("%s: got %d warnings, want %d", calls, got, want)
		}
	}
}
