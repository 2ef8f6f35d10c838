package ordinary_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// comparison is a service that is correct on plain Watermill, and the outcome that it must also have with the README's diff.
type comparison struct {
	name    string
	engines []testdb.Engine
	options []inbox.Option
	run     func(t *testing.T, s *service) // starts instances of the service, and delivers events
	rows    string                         // the query for outcome.Rows
	want    outcome

	withoutTxLock bool // the service cannot have SQLite's _txlock=immediate, as the manual says

	// What the inbox may add to the outcome: a text of each warning, and repeated calls to other services.
	warnings    []string
	repetitions int
}

// outcome is what the owner of a service would notice.
type outcome struct {
	Rows           []string
	Messages       []string // the UUIDs that the broker has accepted, in order
	Poisoned       []string
	Calls          int // to other services
	FailedRequests []string
}

// mode is a way to wire a service.
type mode string

const (
	plain    mode = "on plain Watermill"
	adopted  mode = "with the diff"
	batching mode = "with the diff and batches"
)

func compare(t *testing.T, c comparison) {
	t.Helper()

	for _, m := range []mode{plain, adopted, batching} {
		testdb.ForEach(t, c.engines, c.name+" "+string(m), func(t *testing.T, db *testdb.DB) {
			options := c.options
			if m == adopted && db.Engine != testdb.SQLite { // the batches keep the deadlock watch, so both forms run
				options = append([]inbox.Option{inbox.WithTxTimeout(require.Patience + 10*time.Second)}, options...)
			}

			if c.withoutTxLock {
				db = db.WithoutTxLock(t)
			}

			s := newService(t, db, m, options...)
			c.run(t, s)

			got := s.outcome(t, c.rows)
			if m != plain && got.Calls > c.want.Calls {
				got.Calls = max(got.Calls-c.repetitions, c.want.Calls)
			}

			require.Equal(t, "outcome", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", c.want))

			if m != plain {
				s.log.RequireWarnings(t, c.warnings...)
			}
		})
	}
}

// service has the settings and the surroundings that all instances of a service share.
type service struct {
	mode    mode
	options []inbox.Option
	retry   middleware.Retry
	timeout time.Duration
	keyOf   func(uuid string) string // if set, the outcome has the messages key by key

	// Further middlewares of an instance, directly before and after the place of the inbox.
	before, after func(in *instance) message.HandlerMiddleware

	pool           *repository
	broker, poison running.Sink
	log            fixture.Log // of the inbox

	calls          atomic.Int64
	failedRequests running.List[string]
}

func newService(t *testing.T, db *testdb.DB, m mode, options ...inbox.Option) *service {
	t.Helper()

	s := &service{
		mode: m, timeout: require.Patience, pool: newRepository(t, db), log: fixture.NewLog(),
		retry: middleware.Retry{MaxRetries: 3, InitialInterval: time.Millisecond, ResetContextOnRetry: true},
	}
	s.options = append([]inbox.Option{inbox.WithLogger(s.log), inbox.WithBatching(1)}, options...)

	if m == batching {
		s.options = append(s.options, inbox.WithBatching(events))
	}

	return s
}

// call stands for a call to another service.
func (s *service) call(takes time.Duration) {
	<-time.After(takes)
	s.calls.Add(1)
}

// request runs a web request, which does not retry.
func (s *service) request(ctx context.Context, serve func(ctx context.Context) error) {
	if err := serve(ctx); err != nil {
		s.failedRequests.Add(err.Error())
	}
}

func (s *service) outcome(t *testing.T, rows string) outcome {
	t.Helper()

	o := outcome{Messages: s.broker.UUIDs(), Poisoned: s.poison.UUIDs(), Calls: int(s.calls.Load()), FailedRequests: s.failedRequests.All()}

	if s.keyOf != nil {
		slices.SortStableFunc(o.Messages, func(a, b string) int { return strings.Compare(s.keyOf(a), s.keyOf(b)) })
	}

	if rows != "" {
		o.Rows = s.pool.tables.Lines(t, s.pool.sql(rows))
	}

	return o
}

// instance is one process of a service.
type instance struct {
	repo      *repository
	publisher message.Publisher
	router    *message.Router
	orders    running.Broker
	inbox     *inbox.Inbox // nil on plain Watermill
	stop      func()
}

// newInstance wires an instance as the README does, before or after its diff.
func (s *service) newInstance(t *testing.T) *instance {
	t.Helper()

	in := &instance{repo: s.pool, publisher: &s.broker, router: running.NewRouter(t), orders: running.NewBroker()}

	poisonQueue, err := middleware.PoisonQueue(&s.poison, "poison")
	require.OK(t, err)

	in.router.AddMiddleware(poisonQueue, s.retry.Middleware)

	if s.mode != plain {
		s.adopt(t, in)
	}

	if s.before != nil {
		in.router.AddMiddleware(s.before(in))
	}

	if s.mode != plain {
		in.router.AddMiddleware(in.inbox.Middleware)
	}

	if s.after != nil {
		in.router.AddMiddleware(s.after(in))
	}

	if s.timeout > 0 {
		in.router.AddMiddleware(middleware.Timeout(s.timeout))
	}

	return in
}

// adopt applies the README's diff to an instance, except for the middleware.
func (s *service) adopt(t *testing.T, in *instance) {
	t.Helper()

	ib := s.pool.tables.New(t, s.options...)
	t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

	in.inbox = ib
	in.repo = &repository{DB: ib.DB(), tables: s.pool.tables}
	in.publisher = fixture.NewPublisher(t, ib, "events", &s.broker)
	in.router.AddPlugin(ib.Plugin)
}

// start runs an instance with the handler "billing", which returns no messages.
func (s *service) start(t *testing.T, handle func(ctx context.Context, in *instance, event int) error) *instance {
	t.Helper()

	return s.startAs(t, "billing", handle)
}

func (s *service) startAs(t *testing.T, handler string, handle func(ctx context.Context, in *instance, event int) error) *instance {
	t.Helper()

	in := s.newInstance(t)
	in.router.AddConsumerHandler(handler, "orders", in.orders, func(msg *message.Message) error {
		return handle(msg.Context(), in, int(msg.Payload[0]))
	})
	in.stop = running.Run(t, in.router)

	return in
}

// offer delivers an event once, and reports whether it was acked.
func (in *instance) offer(ctx context.Context, event int) bool {
	msg := message.NewMessage(strconv.Itoa(event), []byte{byte(event)})
	in.orders <- msg

	select {
	case <-msg.Acked():
		return true
	case <-msg.Nacked():
	case <-ctx.Done():
	}

	return false
}

// deliver delivers the events from 0 to count-1, inFlight at a time, and each event again until it is acked.
func (in *instance) deliver(t *testing.T, count, inFlight int) {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	require.OK(t, running.Concurrently(inFlight, func(first int) error {
		for event := first; event < count && ctx.Err() == nil; {
			if in.offer(ctx, event) {
				event += inFlight
			}
		}

		return ctx.Err()
	}))
}

// publish publishes a message as a handler or a web request does.
func (in *instance) publish(ctx context.Context, uuid string) error {
	return in.publisher.Publish("invoices", message.NewMessageWithContext(ctx, uuid, nil))
}
