package preset_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

//nolint:paralleltest // replaces the default logger
func TestTheDefaultLoggerShowsNoticesButNoRoutineMessages(t *testing.T) {
	var output strings.Builder

	defer slog.SetDefault(slog.Default())

	slog.SetDefault(slog.New(slog.NewTextHandler(&output, nil)))

	logger := preset.Logger().With(watermill.LogFields{"topic": "orders"})
	logger.Info("routine", nil)
	preset.Notice(logger, "recovered", nil)

	if got := output.String(); strings.Contains(got, "routine") || !strings.Contains(got, "level=INFO msg=recovered topic=orders") {
		t.Errorf("logged %q", got)
	}
}
