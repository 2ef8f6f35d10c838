package inboxtest

import (
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// StrictLogger returns a logger that fails the test when an inbox logs a warning about the service's setup or code.
// Pass it to [inbox.WithLogger], for the inbox of an [Env] or for your service's own inbox. To accept a warning, name
// it in [inbox.WithoutWarnings].
//
// Lines that cannot be silenced, such as a dead letter or an outage, only go to the test's log, because tests provoke
// them on purpose. The logger drops the other levels, and all lines after the end of the test. It is safe for
// concurrent use.
func StrictLogger(t testing.TB) watermill.LoggerAdapter {
	t.Helper()

	test := &runningTest{t: t}
	t.Cleanup(test.end)

	return strictLogger{test: test}
}

type strictLogger struct {
	watermill.NopLogger

	test   *runningTest
	fields watermill.LogFields
}

func (l strictLogger) Error(msg string, err error, fields watermill.LogFields) {
	fields = l.fields.Add(fields)

	l.test.mu.Lock()
	defer l.test.mu.Unlock()

	switch {
	case l.test.ended:
	case bridge.IsWarning(fields):
		l.test.t.Errorf("inboxtest: warning: %s: %v %v", msg, err, fields)
	default:
		l.test.t.Logf("%s: %v %v", msg, err, fields)
	}
}

func (l strictLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return strictLogger{test: l.test, fields: l.fields.Add(fields)}
}

// runningTest keeps the inbox's timers from using a test that has ended, which would panic.
type runningTest struct {
	t testing.TB

	mu    sync.Mutex
	ended bool
}

func (r *runningTest) end() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.ended = true
}
