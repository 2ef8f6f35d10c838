package advice

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
)

// DefaultLogger sends errors and the lines of the catalogue to [slog.Default], each at its level. It drops everything
// else, so a healthy service logs only a few notices.
type DefaultLogger struct {
	watermill.NopLogger
	fields watermill.LogFields
}

// Error implements [watermill.LoggerAdapter].
func (l DefaultLogger) Error(msg string, err error, fields watermill.LogFields) {
	if err != nil && !errors.As(err, new(noCause)) {
		fields = fields.Add(watermill.LogFields{"error": err})
	}

	l.log(cmp.Or(levels[msg], slog.LevelError), msg, fields)
}

// Info implements [watermill.LoggerAdapter].
func (l DefaultLogger) Info(msg string, fields watermill.LogFields) {
	if level, isListed := levels[msg]; isListed {
		l.log(level, msg, fields)
	}
}

// With implements [watermill.LoggerAdapter].
func (l DefaultLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return DefaultLogger{fields: l.fields.Add(fields)}
}

// log looks up the default on each call, because a program may set it after inbox.New. The fix and the error come first.
func (l DefaultLogger) log(level slog.Level, msg string, fields watermill.LogFields) {
	fields = l.fields.Add(fields)

	var attrs []slog.Attr

	for _, key := range append([]string{"fix", "error"}, slices.Sorted(maps.Keys(fields))...) {
		if value, exists := fields[key]; exists {
			attrs = append(attrs, slog.Any(key, value))
			delete(fields, key)
		}
	}

	slog.LogAttrs(context.Background(), level, msg, attrs...)
}
