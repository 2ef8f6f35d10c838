package advice

import (
	"errors"
	"log"
	"log/slog"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
)

//nolint:paralleltest // replaces the process's default logger
func TestTheDefaultLoggerGivesEachLineItsLevel(t *testing.T) {
	var output strings.Builder

	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())

	slog.SetDefault(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelDebug})))

	logger := DefaultLogger{}.With(watermill.LogFields{"consumer": "billing"})
	warn := func(w Warning) func() { return func() { w.write(logger, nil, nil) } }

	for _, c := range []struct {
		write  func()
		level  string // "" if the line is dropped
		hasErr bool
	}{
		{warn(WriteWithoutContext.Warning), "ERROR", false},
		{warn(WriteWithoutContext.Seen), "ERROR", false},
		{warn(WriteWithoutContext.Suspected), "WARN", false},
		{warn(OwnCopy), "ERROR", false},
		{warn(PoolWrite), "WARN", false},
		{warn(SlowOnFullPool), "WARN", false},
		{func() { DatabaseOutage.Log(logger, errors.New("reset"), nil) }, "ERROR", true},
		{func() { StarvedConsumer.Note(logger, nil) }, "WARN", false},
		{func() { logger.Info(OutageEnded, nil) }, "INFO", false},
		{func() { logger.Error("A line of a broker's client", errors.New("reset"), nil) }, "ERROR", true},
		{func() { logger.Info("Inbox upkeep has recovered", nil) }, "", false},
		{func() { logger.Debug(OutageEnded, nil) }, "", false},
	} {
		output.Reset()
		c.write()

		line := output.String()
		isRight := strings.Contains(line, " level="+c.level+" ") && strings.Contains(line, " consumer=billing") &&
			strings.Contains(line, " error=") == c.hasErr

		if c.level == "" && line != "" || c.level != "" && !isRight {
			t.Errorf("got %q, want the level %q, and an error: %t", line, c.level, c.hasErr)
		}
	}
}
