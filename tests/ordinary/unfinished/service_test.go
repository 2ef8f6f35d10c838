package unfinished_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// mode is a way to wire the service.
type mode struct {
	name string

	isPlain    bool // there is no inbox
	isBare     bool // the router has no PoisonQueue, Retry or Timeout
	hasPlugin  bool
	isCQRS     bool
	batches    bool
	addHandler bool
	stores     bool // Inbox.Subscriber
	usesInTx   bool // instead of the middleware
}

var (
	readme     = mode{name: "README"}
	withPlugin = mode{name: "README with the plugin", hasPlugin: true}
	addHandler = mode{name: "AddHandler", addHandler: true}
	subscriber = mode{name: "Subscriber", stores: true}
	modes      = []mode{
		readme,
		{name: "Middleware alone", isBare: true},
		{name: "batches", batches: true},
		{name: "CQRS", isCQRS: true},
		addHandler,
		{name: "cqrsinbox", addHandler: true, isCQRS: true},
		subscriber,
		{name: "Subscriber with InTx", stores: true, usesInTx: true},
		withPlugin,
	}
)

// plain returns the same service without the inbox.
func (m mode) plain() mode { return mode{isPlain: true, isBare: m.isBare, isCQRS: m.isCQRS} }

// moment is when the subscriber cancels a delivery. Like Watermill's subscribers, it then ignores the answer.
type moment string

const (
	never       moment = "never"
	beforeCall  moment = "before the call"
	duringCall  moment = "during the call" // a rebalance, or the ack deadline of NATS
	atDeadline  moment = "at a deadline"   // the ack deadline of watermill-sql
	atShutdown  moment = "at a shutdown"
	afterReturn moment = "after the return"
)

const (
	cancelAfter = time.Second
	timeout     = 30 * time.Second
)

// service handles one event, in a bubble of package synctest.
type service struct {
	mode

	t       *testing.T
	db      *testdb.DB
	id      string
	handler func(s *service, call int, msg *message.Message) ([]*message.Message, error)
	first   []message.HandlerMiddleware // in front of all other middlewares
	timeout time.Duration
	pause   time.Duration // after each delivery
	options []inbox.Option
	storing []inbox.SubscriberOption // of AddHandler

	log     fixture.Log
	repo    *sql.DB
	broker  running.Broker
	outputs running.Recorder // also gets the poison copies
	stop    func()
	opened  chan struct{} // ends the handler that makes the others wait for a batch

	mu       sync.Mutex
	onReturn func()
	outcome  outcome
}

// outcome is what the service's owner can observe.
type outcome struct {
	calls, mails, poisoned int
	begun, finished        int // rows of the handler's first and last write
	seen                   *view
}

// view is what a middleware in front of the inbox sees after its first call.
type view struct {
	message, value, result string
	outputs                int
}

func newService(t *testing.T, db *testdb.DB, m mode) *service {
	return &service{mode: m, t: t, db: db, id: watermill.NewUUID(), timeout: timeout, pause: 2 * timeout, log: fixture.NewLog(), onReturn: func() {}}
}

// openDatabase must be called inside the bubble.
func openDatabase(t *testing.T) *testdb.DB {
	db := testdb.OpenWithEffects(t, testdb.SQLite)
	db.SetMaxOpenConns(1) // a wait for SQLite's lock would stop the fake clock
	db.SetDuration(t, "Poll", time.Minute)
	db.New(t)

	return db
}

func (s *service) note(change func(o *outcome)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	change(&s.outcome)
}

func (s *service) start() {
	opts := append([]inbox.Option{inbox.WithLogger(s.log)}, s.options...)
	if s.batches {
		opts = append(opts, inbox.WithBatching(8))
	}

	// The plugin's background work must not meet the handler, because its wait for a mutex would stop the fake clock.
	if s.hasPlugin {
		for _, name := range []string{"Heartbeat", "UpkeepLease", "Resend", "Settle"} {
			s.db.SetDuration(s.t, name, 1000*time.Hour)
		}

		defer synctest.Wait()
	}

	ib := s.db.NewUnmigrated(s.t, opts...)
	s.repo = ib.DB() // which is the pool for a handler without the inbox
	s.broker = running.NewBroker()

	router := running.NewRouter(s.t)
	router.AddMiddleware(s.first...)
	router.AddMiddleware(s.middlewares(ib)...)
	require.OK(s.t, s.register(ib, router))

	if s.hasPlugin {
		router.AddPlugin(ib.Plugin)
	}

	// Router.Close waits for handlers under a mutex, which would stop the fake clock. So a shutdown first ends the
	// subscription, while an idle handler keeps the router open.
	subscribed, unsubscribe := context.WithCancel(context.Background())
	router.AddConsumerHandler("idle", "idle", running.NewBroker(), func(*message.Message) error { return nil })
	router.AddSubscriberDecorators(func(sub message.Subscriber) (message.Subscriber, error) { return ending{sub, subscribed}, nil })

	stop := running.Run(s.t, router)
	s.stop = func() {
		unsubscribe()
		<-time.After(timeout)
		stop()
		require.OK(s.t, ib.DB().Close())
	}
}

// ending is a subscriber whose subscription of the orders ends with ctx.
type ending struct {
	message.Subscriber

	ctx context.Context
}

func (e ending) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if topic == "orders" {
		ctx = e.ctx
	}

	return e.Subscriber.Subscribe(ctx, topic)
}

func (s *service) middlewares(ib *inbox.Inbox) []message.HandlerMiddleware {
	poisonQueue, err := middleware.PoisonQueue(&s.outputs, "poison")
	require.OK(s.t, err)

	chain := []message.HandlerMiddleware{s.observe, middleware.Recoverer}

	if !s.isPlain {
		poisonQueue = inbox.FailuresOnly(poisonQueue)
	}

	if !s.isPlain && !s.usesInTx {
		chain = append(chain, ib.Middleware)
	}

	if s.isBare {
		return chain
	}

	retry := middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond, ResetContextOnRetry: true}
	chain = append([]message.HandlerMiddleware{poisonQueue, inbox.PlainOnly(retry.Middleware)}, chain...)

	return append(chain, inbox.PlainOnly(middleware.Timeout(s.timeout)))
}

func (s *service) register(ib *inbox.Inbox, router *message.Router) (err error) {
	var sub message.Subscriber = s.broker

	backoff := inbox.WithBackoff(time.Millisecond, time.Millisecond)

	switch {
	case s.isCQRS:
		return s.registerProcessor(ib, router, backoff)
	case s.addHandler:
		_, err = ib.AddHandler(router, "billing", "orders", sub, "invoices", &s.outputs, s.handle, append(s.storing, backoff)...)

		return err
	case s.stores:
		sub, err = ib.Subscriber("billing", sub, backoff, inbox.WithLease(time.Hour))
	}

	publishTopic := "invoices"
	if s.usesInTx { // InTx refuses a handler with a publish topic
		publishTopic = ""
	}

	router.AddHandler("billing", "orders", sub, publishTopic, &s.outputs, s.handle)

	return err
}

type order struct{}

func (s *service) registerProcessor(ib *inbox.Inbox, router *message.Router, option inbox.SubscriberOption) error {
	config := cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "orders", nil },
		SubscriberConstructor:  func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) { return s.broker, nil },
		Marshaler:              cqrs.JSONMarshaler{},
	}

	processor, err := cqrs.NewEventProcessorWithConfig(router, config)
	if s.addHandler {
		processor, err = cqrsinbox.NewEventProcessor(ib, router, config, option)
	}

	require.OK(s.t, err)

	return processor.AddHandlers(cqrs.NewEventHandler("billing", func(ctx context.Context, _ *order) error {
		_, err := s.handle(cqrs.OriginalMessageFromCtx(ctx))

		return err
	}))
}

func isNeighbour(msg *message.Message) bool { return strings.HasPrefix(msg.UUID, "neighbour") }

func (s *service) handle(msg *message.Message) ([]*message.Message, error) {
	if isNeighbour(msg) {
		<-s.opened

		return nil, nil
	}

	var call int

	s.note(func(o *outcome) {
		o.calls++
		call = o.calls
	})

	return s.handler(s, call, msg)
}

// begin is the handler's first write. A handler with InTx writes only at its end.
func (s *service) begin(ctx context.Context) error {
	if s.usesInTx {
		return nil
	}

	return s.db.WriteEffect(ctx, s.repo, "begun")
}

// finish is the handler's last write, and sends a mail.
func (s *service) finish(ctx context.Context) (err error) {
	if s.usesInTx {
		err = inbox.InTx(ctx, func(tx *sql.Tx) error {
			return errors.Join(s.db.WriteEffect(ctx, tx, "begun"), s.db.WriteEffect(ctx, tx, "finished"))
		})
	} else {
		err = s.db.WriteEffect(ctx, s.repo, "finished")
	}

	if err == nil {
		s.note(func(o *outcome) { o.mails++ })
	}

	return err
}

type valueKey struct{}

func (s *service) observe(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if isNeighbour(msg) {
			return h(msg)
		}

		v := new(view)
		s.note(func(o *outcome) { o.seen = cmp.Or(o.seen, v) })

		outputs, err := h(msg)

		s.note(func(*outcome) {
			v.message = fmt.Sprint(msg.UUID == s.id, string(msg.Payload), msg.Metadata["note"])
			v.value = fmt.Sprint(msg.Context().Value(valueKey{}))
			v.result, _, _ = strings.Cut(fmt.Sprint(err), ", stacktrace")
			v.outputs = len(outputs)

			s.onReturn()
		})

		return outputs, err
	}
}

// run delivers the event until an ack counts. The first deliveries are cancelled at the given moments.
func (s *service) run(moments ...moment) outcome {
	const maxDeliveries = 20

	s.db.Exec(s.t, "DELETE FROM effects")
	s.start()

	moments = append(moments, slices.Repeat([]moment{never}, maxDeliveries-len(moments))...)
	if !slices.ContainsFunc(moments, s.deliver) {
		s.t.Errorf("none of %d deliveries was acked", maxDeliveries)
	}

	s.stop()

	effects := s.db.Effects(s.t)
	s.outcome.begun = effects["begun"]
	s.outcome.finished = effects["finished"]
	s.outcome.poisoned = len(s.outputs.On("poison"))

	return s.outcome
}

// deliver returns when the service is idle again, and reports whether the subscriber has got an ack in time.
func (s *service) deliver(at moment) (acked bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	switch at {
	case beforeCall:
		cancel()
	case duringCall, atShutdown:
		time.AfterFunc(cancelAfter, cancel)
	case atDeadline:
		var release context.CancelFunc

		ctx, release = context.WithTimeout(ctx, cancelAfter)
		defer release()
	case afterReturn:
		s.note(func(*outcome) { s.onReturn = cancel })
	}

	msg := message.NewMessageWithContext(ctx, s.id, []byte("{}"))
	msg.Metadata.Set("name", "unfinished_test.order")

	shutdown := time.After(cancelAfter)
	s.send(msg)

	select {
	case <-msg.Acked():
		acked = ctx.Err() == nil
	case <-msg.Nacked():
	case <-ctx.Done():
	}

	cancel()

	if at == atShutdown {
		<-shutdown
		s.stop()
		s.start()
	}

	<-time.After(s.pause) // on the fake clock
	synctest.Wait()

	return acked
}

// send makes the message share a batch with a neighbour, if the service has batches.
func (s *service) send(msg *message.Message) {
	if !s.batches {
		s.broker <- msg

		return
	}

	s.opened = make(chan struct{})
	defer close(s.opened)

	newNeighbour := func() *message.Message { return message.NewMessage("neighbour "+watermill.NewUUID(), nil) }

	for _, next := range []*message.Message{newNeighbour(), newNeighbour(), msg} {
		s.broker <- next

		synctest.Wait()
	}
}
