package report

import (
	"context"
	"runtime/pprof"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestTheTraceOfAHooksPanicHasNoProfilerLabels(t *testing.T) {
	t.Parallel()

	log := watermill.NewCaptureLogger()
	reporter := &Reporter{Logger: log}

	pprof.Do(t.Context(), pprof.Labels("tenant", "acme"), func(context.Context) {
		reporter.callAndLogPanic(identity.Event{}, advice.AfterCommitPanicked, func() { panic("broken") })
	})

	trace, _ := log.Captured()[watermill.ErrorLogLevel][0].Fields["stack"].(string)
	if strings.Contains(trace, "acme") || !strings.Contains(trace, t.Name()) {
		t.Errorf("got the trace %s", trace)
	}
}
