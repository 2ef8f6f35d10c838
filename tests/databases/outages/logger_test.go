package outages_test

import (
	"context"
	"log"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

//nolint:paralleltest // replaces the process's default logger
func TestTheDefaultLoggerReportsTheEndOfAnOutageWithItsLength(t *testing.T) {
	if !servers.Included(t, "postgres") {
		return
	}

	var output running.Output

	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())

	slog.SetDefault(slog.New(slog.NewTextHandler(&output, nil)))

	db, line := testdb.Open(t, testdb.PGX).ThroughWire(t)
	ib := db.New(t, asBilling)
	began, plugIn := time.Now(), line.Unplug()
	handled := running.Go(func() error {
		return fixture.Handle(ib, message.NewMessage("e1", nil), func(context.Context) error { return nil })
	})

	require.Eventually(t, "the outage's line", func() bool { return strings.Contains(output.End(), away) })
	plugIn()
	require.OK(t, require.Await(t, "the event", handled))

	end := regexp.MustCompile(`level=INFO .*` + back + `.* duration=(\S+)`).FindStringSubmatch(output.End())
	if end == nil {
		t.Fatalf("the log has no INFO line with a duration:\n%s", output.End())
	}

	length, err := time.ParseDuration(end[1])
	require.OK(t, err)
	require.Equal(t, end[1]+" is a possible length", length > 0 && length <= time.Since(began), true)
}
