package inboxtest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

// errorRecorder is a test that records the calls of Errorf instead of failing.
type errorRecorder struct {
	testing.TB

	mu     sync.Mutex
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func (r *errorRecorder) recorded() string {
	r.mu.Lock()
	defer r.mu.Unlock()

	return strings.Join(r.errors, "\n")
}

// makesThreeMistakes causes the warnings early-request and shared-output-ids, and the failure after-commit-panicked.
func makesThreeMistakes(requests message.Publisher) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		inbox.AfterCommit(msg.Context(), func(context.Context) { panic("late") })

		request := message.NewMessageWithContext(msg.Context(), "request", nil)
		request.Metadata.Set("_watermill_requestreply_op_id", "1")

		return []*message.Message{msg.Copy(), msg.Copy()}, requests.Publish("stock", request)
	}
}

func TestStrictLoggerFailsOnWarningsThatAreNotSilenced(t *testing.T) {
	t.Parallel()

	names := []string{"early-request", "shared-output-ids"}

	for silenced := range len(names) + 1 {
		test := &errorRecorder{TB: t}

		opts := []inbox.Option{inbox.WithLogger(inboxtest.StrictLogger(test).With(watermill.LogFields{"service": "shop"}))}
		for _, name := range names[:silenced] {
			opts = append(opts, inbox.WithoutWarnings(name))
		}

		env := newEnv(t, opts...)

		requests, err := env.Inbox.Publisher("requests", &uuidSet{})
		if err != nil {
			t.Fatal(err)
		}

		if _, err := inboxtest.Deliver(t, env, makesThreeMistakes(requests), order("1")); err != nil {
			t.Fatal(err)
		}

		got := test.recorded()
		if strings.Count(got, "service:shop") != len(names)-silenced {
			t.Errorf("with %q silenced, the test failed with %q", names[:silenced], got)
		}

		for _, name := range names[silenced:] {
			if !strings.Contains(got, "warnings.md#"+name) {
				t.Errorf("%q has no link to %s", got, name)
			}
		}
	}
}

func TestStrictLoggerAcceptsTheFaultsOfRequireOnce(t *testing.T) {
	t.Parallel()

	env := newEnv(t, inbox.WithLogger(inboxtest.StrictLogger(t)))

	inboxtest.RequireOnce(t, env, chargeWithReceipt, order("1"), inboxtest.Count(t, `SELECT count(*) FROM charges`))
}

func TestStrictLoggerIgnoresWarningsAfterItsTest(t *testing.T) {
	t.Parallel()

	var logger watermill.LoggerAdapter

	ended := &errorRecorder{TB: t}

	t.Cleanup(func() {
		logger.Error("late", nil, watermill.LogFields{"warning": "no-upkeep"})

		if got := ended.recorded(); got != "" {
			t.Errorf("the ended test failed with %q", got)
		}
	})

	logger = inboxtest.StrictLogger(ended) // its cleanup runs first
}
