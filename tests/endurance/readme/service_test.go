package readme

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// An event's id begins with its kind. In the ordinary service, an event fails at most once in each instance.
const (
	healthy  = "healthy"
	flaky    = "flaky"    // fails once in each delivery, so that it waits in Retry
	declined = "declined" // always fails
	panics   = "panics"   // always panics
	cancels  = "cancels"  // always returns its own context.Canceled
	nacks    = "nacks"    // nacks its first delivery to an instance, and returns nil
	refuses  = "refuses"  // does the same, but returns an error
	quits    = "quits"    // returns nil when its context ends
	logs     = "logs"     // only logs the error of its statement after that end
	drops    = "drops"    // writes and publishes without its context, and then is flaky; see DropsContext
	forgets  = "forgets"  // writes with its context, publishes without it, and then is flaky
	report   = "report"   // goes to the busy handler, whose receipts the broker may refuse
	entry    = "entry"    // goes to the ledger
)

func kindOf(id string) string {
	kind, _, _ := strings.Cut(id, "-")

	return kind
}

// isSentTwice selects every tenth order. Such an order never hangs: its duplicate would wait in another instance, whose shutdown
// the test awaits before it ends the hang.
func isSentTwice(id string) bool { return strings.HasSuffix(id, "0") }

func alwaysFails(id string) bool {
	kind := kindOf(id)

	return kind == declined || kind == panics || kind == cancels
}

// instanceSpec configures an instance of the service.
type instanceSpec struct {
	Client       client
	DSN, Table   string
	Driver       string // lib/pq by default
	Prefix       string // of the topics
	InsertEffect string
	Refusal      string // while this file exists, the topics "reported" and "booked" refuse messages, and add a byte to it
	Hang         string // while this file exists, the kinds quits and logs wait, and write their ids to it

	Call         time.Duration // how long the handler waits for another service
	Timeout      time.Duration // of a handler, which also sets WithTxTimeout; by default, only Timeout, and long enough for a hang
	PrintsCalls  bool
	HoldsEntries bool // the ledger prints a line for each entry, and finishes it only in the shutdown
	ClosesRouter bool // otherwise a shutdown cancels the context of Run
	IsOrdinary   bool // the service has no poison queue, Retry or Timeout, so each failure must end by itself
	IsUnfiltered bool // the poison queue lacks FailuresOnly
	DropsContext bool // the inbox has WithAutoJoin, and the kind drops relies on it

	Ledger    ledgerSpec
	Durations map[string]time.Duration // replace the library's fixed durations
}

// serve runs an instance until it is stopped.
func serve(spec instanceSpec) error {
	slog.SetDefault(slog.New(slog.NewTextHandler(os.Stderr, nil)))

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	publisher := must(spec.Client.newPublisher())
	retry := middleware.Retry{MaxRetries: 3, InitialInterval: retryPause, MaxInterval: retryPause, Multiplier: 1}
	router := message.NewDefaultRouter(nil)

	poisonQueue := must(middleware.PoisonQueue(publisher, spec.Prefix+"poison"))
	if !spec.IsUnfiltered {
		poisonQueue = inbox.FailuresOnly(poisonQueue)
	}

	db := must(sql.Open(cmp.Or(spec.Driver, testdb.Postgres[0].Driver), spec.DSN))
	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	timeout := cmp.Or(spec.Timeout, patience)
	options := []inbox.Option{inbox.WithTable(spec.Table)}

	if spec.Timeout > 0 { // as the checklist asks for a silent failover
		options = append(options, inbox.WithTxTimeout(timeout+time.Second))
	}

	if spec.DropsContext {
		options = append(options, inbox.WithAutoJoin())
	}

	if spec.Ledger.Mode == inBatches {
		options = append(options, inbox.WithBatching(8))
	}

	for name, value := range spec.Durations {
		timing.Set(db, func(d *timing.Durations) { testdb.SetByName(d, name, value) })
	}

	ib := must(inbox.New(db, inbox.Postgres, options...))
	h := &handlers{spec: spec, db: ib.DB(), events: must(ib.Publisher("events", refusing{publisher, spec}))}

	if spec.IsOrdinary {
		router.AddMiddleware(inbox.FailuresOnly(nil), noteDelivery, ib.Middleware)
	} else {
		router.AddMiddleware(poisonQueue, noteDelivery, retry.Middleware, middleware.Recoverer, ib.Middleware, middleware.Timeout(timeout))
	}

	router.AddPlugin(ib.Plugin)
	router.AddConsumerHandler("billing", spec.Prefix+"orders", must(spec.Client.newSubscriber(spec.Prefix+"orders")), h.charge)
	router.AddConsumerHandler("reporting", spec.Prefix+"reports", must(spec.Client.newSubscriber(spec.Prefix+"reports")), h.report)
	prepareLedger := addLedger(router, ib, h)

	go func() {
		<-router.Running()
		prepareLedger()
		process.Ready()

		_ = process.UntilStopped()

		if spec.ClosesRouter {
			_ = router.Close() // a broker that is away can exceed the router's timeout
		} else {
			cancel()
		}
	}()

	return router.Run(ctx)
}

const (
	poolSize   = 8
	retryPause = 50 * time.Millisecond
)

// refusing is a publisher whose user can lose the permission for a topic.
type refusing struct {
	message.Publisher

	spec instanceSpec
}

var errUnauthorized = errors.New("the topic is not authorized")

func (r refusing) Publish(topic string, messages ...*message.Message) error {
	mayRefuse := topic == r.spec.Prefix+"reported" || topic == r.spec.Prefix+"booked"
	if mayRefuse && appendIfExists(r.spec.Refusal, ".") {
		return errUnauthorized
	}

	return r.Publisher.Publish(topic, messages...)
}

// appendIfExists reports whether a file exists, and appends text to it.
func appendIfExists(path, text string) bool {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return false
	}
	defer file.Close()

	fmt.Fprint(file, text)

	return true
}

// delivery is what Retry and the inbox hide from a handler.
type delivery struct {
	calls     int
	cancelled <-chan struct{} // by the subscriber, without the grace period
}

type deliveryKey struct{}

func deliveryOf(ctx context.Context) *delivery { return ctx.Value(deliveryKey{}).(*delivery) }

func noteDelivery(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), deliveryKey{}, &delivery{cancelled: msg.Context().Done()}))

		return h(msg)
	}
}

type handlers struct {
	spec   instanceSpec
	db     *sql.DB
	events message.Publisher
	tried  sync.Map // see isRepetition
}

// isRepetition reports whether this instance has asked that for the event before.
func (h *handlers) isRepetition(msg *message.Message) bool {
	_, again := h.tried.LoadOrStore(msg.UUID, true)

	return again
}

// record writes an event's effect, and publishes its receipt.
func (h *handlers) record(msg *message.Message, topic string) error {
	if h.spec.DropsContext && kindOf(msg.UUID) == drops {
		msg = msg.Copy()
	}

	if _, err := h.db.ExecContext(msg.Context(), h.spec.InsertEffect, msg.UUID); err != nil {
		return err
	}

	receipt := message.NewMessage(watermill.NewUUID(), msg.Payload)
	if kindOf(msg.UUID) != forgets {
		receipt.SetContext(msg.Context())
	}

	return h.events.Publish(h.spec.Prefix+topic, receipt)
}

// report is the busy handler. Behind a preset, it has more messages in flight than the pool has connections.
func (h *handlers) report(msg *message.Message) error {
	if err := h.record(msg, "reported"); err != nil {
		return err
	}

	return callService(msg.Context(), 200*time.Millisecond)
}

func (h *handlers) charge(msg *message.Message) error {
	switch kindOf(msg.UUID) {
	case nacks:
		return h.nackOnce(msg, nil)
	case refuses:
		return h.nackOnce(msg, errors.New("try again"))
	case quits, logs:
		return h.chargeQuietly(msg)
	}

	defer msg.Ack() // as many handlers do

	ctx := msg.Context()

	if err := h.record(msg, "receipts"); err != nil {
		return err
	}

	if h.spec.PrintsCalls {
		fmt.Println("calling")
	}

	if err := callService(ctx, h.spec.Call); err != nil {
		return err
	}

	d := deliveryOf(ctx)
	d.calls++

	switch kind := kindOf(msg.UUID); {
	case h.spec.IsOrdinary && h.isRepetition(msg):
		return nil
	case kind == declined, (kind == flaky || kind == drops || kind == forgets) && d.calls == 1:
		return errors.New("the card was declined")
	case kind == cancels:
		return context.Canceled
	case kind == panics:
		panic("the order has no customer")
	default:
		return nil
	}
}

func (h *handlers) nackOnce(msg *message.Message, result error) error {
	if h.isRepetition(msg) {
		return h.record(msg, "receipts")
	}

	msg.Nack()

	return result
}

// chargeQuietly returns no error after its context has ended.
func (h *handlers) chargeQuietly(msg *message.Message) error {
	ctx := msg.Context()

	for callService(ctx, h.spec.Call) == nil && !isSentTwice(msg.UUID) && appendIfExists(h.spec.Hang, msg.UUID+"\n") {
		continue
	}

	if kindOf(msg.UUID) == quits && ctx.Err() != nil {
		return nil //nolint:nilerr // the behaviour under test
	}

	err := h.record(msg, "receipts")
	if err != nil && ctx.Err() != nil {
		slog.Info("cannot charge", "error", err)

		return nil //nolint:nilerr // the behaviour under test
	}

	return err
}

func callService(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}

	return value
}
