package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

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

// writeHistory lists attempts and operator actions. Of a series of identical panics, only the last shows its stack
// trace.
func writeHistory(b *strings.Builder, history []inbox.HistoryRecord) {
	if len(history) > 0 {
		b.WriteString("\nhistory\n")
	}

	for i, r := range history {
		fmt.Fprintf(b, "  %s  %s", r.At.UTC().Format(timeLayout), r.Kind)

		if r.Attempt > 0 {
			fmt.Fprintf(b, ", attempt %d", r.Attempt)
		}

		if r.Duration > 0 {
			fmt.Fprintf(b, ", took %s", r.Duration.Round(100*time.Microsecond))
		}

		b.WriteString("\n")

		if r.Error != "" {
			fmt.Fprintf(b, "    %s\n", bridge.Escape(r.Error))
		}

		nextIsSamePanic := i+1 < len(history) && history[i+1].Error == r.Error && history[i+1].Stack != ""
		if nextIsSamePanic {
			continue
		}

		for line := range strings.Lines(r.Stack) {
			fmt.Fprintf(b, "      %s\n", strings.TrimRight(line, "\n"))
		}
	}
}
