// Package cancellations_test checks on real brokers which errors a handler must return if it has so far only logged the
// error of an optional call. docs/shutdown.md has the rule.
package cancellations_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	running.SetParallel(12) // the cases mostly wait
	m.Run()
}

// policy decides whether a handler returns the error of its call.
type policy func(ctx context.Context, err error) bool

func returnsNone(context.Context, error) bool { return false }
func returnsAll(context.Context, error) bool  { return true }

func returnsACancellation(ctx context.Context, err error) bool {
	return err != nil && (errors.Is(err, context.Canceled) || errors.Is(ctx.Err(), context.Canceled))
}

// The results of a run.
const (
	right    = "right"
	lost     = "the call is lost"
	blocked  = "the queue is blocked"
	poisoned = "the event is poisoned"
)

// troubled is the event whose call fails.
const troubled = "order-3"

var events = running.Numbered("order-%d", 10)

// lateness exceeds the time within which the inbox takes a handler's nil for a reaction to the end of its context.
const lateness = 1500 * time.Millisecond

const shortTimeout = 200 * time.Millisecond

func hang(ctx context.Context, _ int32) error {
	<-ctx.Done()

	return ctx.Err()
}

func hangUntilOwnTimeout(ctx context.Context, number int32) error {
	ctx, cancel := context.WithTimeout(ctx, shortTimeout)
	defer cancel()

	return hang(ctx, number)
}

// mode is a way to add the inbox to a handler.
type mode string

const (
	underMiddleware mode = ""
	underAddHandler mode = "AddHandler"
	underSubscriber mode = "Subscriber"
)

// wiring is a service's choice of middlewares and of errors to return.
type wiring struct {
	mode           mode
	policy         policy
	isPlain        bool // it has no inbox
	hasPoisonQueue bool // and Retry and Timeout
}

// service has a handler that writes a row, and then makes an optional call.
type service struct {
	wiring

	db    *testdb.DB
	topic string

	call    func(ctx context.Context, number int32) error // the call for the troubled event; number counts from 1
	timeout time.Duration                                 // of Timeout, if the call needs that middleware
	isLate  bool                                          // the handler needs more time after a failed call

	calls, successes, failedDeliveries atomic.Int32 // of the troubled event
	poisonTopic                        running.Recorder
}

func newService(t *testing.T, w wiring) *service {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	db.SetDuration(t, "Grace", 200*time.Millisecond)
	db.SetDuration(t, "Overtime", 400*time.Millisecond)

	return &service{wiring: w, db: db, topic: clients.NewName()}
}

// start runs an instance of the service.
func (s *service) start(t *testing.T, sub message.Subscriber) (stop func()) {
	t.Helper()

	router, pool := running.NewRouter(t), s.db.DB
	router.AddMiddleware(s.countFailures)

	var ib *inbox.Inbox

	if !s.isPlain {
		ib = fixture.New(t, s.db).Inbox
		pool = ib.DB()

		router.AddMiddleware(append(s.inFront(t), ib.Middleware)...)
		router.AddPlugin(ib.Plugin)
	}

	if s.timeout > 0 {
		router.AddMiddleware(middleware.Timeout(s.timeout))
	} else if s.hasPoisonQueue {
		router.AddMiddleware(middleware.Timeout(require.Patience))
	}

	handle := func(msg *message.Message) error {
		ctx := msg.Context()

		// The write ignores Timeout, which is short for the sake of the call.
		err := s.db.WriteEffect(context.WithoutCancel(ctx), pool, msg.UUID)
		if err != nil || msg.UUID != troubled {
			return err
		}

		return s.callOptionally(ctx)
	}

	var err error

	switch s.mode {
	case underAddHandler:
		_, err = ib.AddConsumerHandler(router, "reminders", s.topic, sub, handle)
	case underSubscriber:
		sub, err = ib.Subscriber("reminders", sub)
		require.OK(t, err)

		fallthrough
	case underMiddleware:
		router.AddConsumerHandler("reminders", s.topic, sub, handle)
	}

	require.OK(t, err)

	return running.Run(t, router)
}

func (s *service) inFront(t *testing.T) []message.HandlerMiddleware {
	t.Helper()

	if !s.hasPoisonQueue {
		return []message.HandlerMiddleware{inbox.FailuresOnly(nil)}
	}

	poisonQueue, err := middleware.PoisonQueue(&s.poisonTopic, "poison")
	require.OK(t, err)

	retry := middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}

	return []message.HandlerMiddleware{inbox.FailuresOnly(poisonQueue), retry.Middleware}
}

func (s *service) callOptionally(ctx context.Context) error {
	err := s.call(ctx, s.calls.Add(1))
	if err == nil {
		s.successes.Add(1)

		return nil
	}

	if s.policy(ctx, err) {
		return err
	}

	if s.isLate {
		<-time.After(lateness)
	}

	return nil // after a log line
}

func (s *service) countFailures(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)
		if err != nil && msg.UUID == troubled {
			s.failedDeliveries.Add(1)
		}

		return outputs, err
	}
}

func (s *service) publishEvents(t *testing.T, pub message.Publisher) {
	t.Helper()

	for _, id := range events {
		require.OK(t, pub.Publish(s.topic, message.NewMessage(id, []byte("{}"))))
	}
}

func (s *service) awaitCall(t *testing.T) {
	t.Helper()
	require.Eventually(t, "the call", func() bool { return s.calls.Load() > 0 })
}

// result waits for the end of the run. If callCanSucceed, the troubled event's call must have succeeded.
func (s *service) result(t *testing.T, callCanSucceed bool) string {
	t.Helper()

	const endless = 5 // deliveries

	isBlocked := func() bool { return !callCanSucceed && s.failedDeliveries.Load() >= endless }

	require.Eventually(t, "the end of the run", func() bool {
		return isBlocked() || len(s.db.Effects(t))+s.poisonTopic.Calls() >= len(events) && s.hasSettled(callCanSucceed)
	})

	switch {
	case isBlocked():
		return blocked
	case s.poisonTopic.Calls() > 0:
		return poisoned
	case callCanSucceed && s.successes.Load() == 0:
		return lost
	}

	if !s.isPlain {
		s.db.RequireOnce(t, events...)
	}

	return right
}

// hasSettled is always true under the inbox, where the troubled event's row appears only after its last call.
func (s *service) hasSettled(callCanSucceed bool) bool {
	return !s.isPlain || !callCanSucceed || s.successes.Load() > 0
}

// results are the expected results of one kind of trouble, by policy.
type results struct{ none, all, cancellation string }

// compare runs a service with each policy, and the guide's policy also with a poison queue.
func compare(t *testing.T, want results, run func(t *testing.T, s *service) string) {
	t.Helper()

	for name, c := range map[string]struct {
		wiring
		want string
	}{
		"returns none":           {wiring{policy: returnsNone}, want.none},
		"returns all":            {wiring{policy: returnsAll}, want.all},
		"returns a cancellation": {wiring{policy: returnsACancellation}, want.cancellation},
		"returns a cancellation to a poison queue": {wiring{policy: returnsACancellation, hasPoisonQueue: true}, want.cancellation},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, "the result", run(t, newService(t, c.wiring)), c.want)
		})
	}
}
