package combinations_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/core/lesson"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const consumer, formerConsumer, siblingConsumer, topic = "billing", "backoffice", "shipping", "orders"

const broadcastHandler = "cache"

func eventOf(id string) inbox.Event { return inbox.Event{Consumer: consumer, Source: topic, ID: id} }

// service is a real router and inbox with a wiring.
type service struct {
	*fixture.Service
	wiring

	events     message.Publisher // of the inbox
	poison     message.Publisher // likewise
	router     *message.Router
	broadcasts *broker
	timeout    time.Duration

	// Each start replaces these.
	broker      *broker
	stopHandler func()
	starts      int

	// Set by readTimeouts.
	tooSlow  bool // an attempt that does not hang has timed out
	logsRead int

	outlasting chan struct{}

	mu      sync.Mutex
	scripts map[string]script
	noted   map[string]observation // the part that hooks and the handler count
	faults  map[string]fault       // of the next publish for an event
	gates   map[string]gate
	unhang  chan struct{}
}

func startService(t *testing.T, db *testdb.DB, w wiring, limit time.Duration) *service {
	t.Helper()

	s := &service{
		wiring: w, timeout: limit, router: message.NewDefaultRouter(watermill.NopLogger{}),
		scripts: make(map[string]script), noted: make(map[string]observation), gates: make(map[string]gate),
		faults: make(map[string]fault), unhang: make(chan struct{}), outlasting: make(chan struct{}, 1),
	}

	db.SetTiming(t, func(d *timing.Durations) {
		d.CloseGrace, d.Grace = time.Millisecond, time.Millisecond
		// The history decides when published outputs are deleted, and no stall lets a duplicate repeat them.
		d.Forget, d.Publish, d.Resend = time.Hour, time.Hour, time.Hour
		d.Refusal = time.Nanosecond
		d.Heartbeat = 100 * time.Millisecond

		if w.mode == ordinary {
			d.Resend = 30 * time.Second // also decides the pauses of a hold
		}
	})
	db.SetMaxOpenConns(0) // Once in a transaction needs a second connection

	if w.has(oneConnection) {
		db.SetMaxOpenConns(1)
	}

	s.router.AddMiddleware(s.countSilentFailures)

	if w.mode == ordinary {
		s.router.AddMiddleware(inbox.FailuresOnly(nil))
	}

	s.router.AddMiddleware(before(s.passGate))

	opts := []inbox.Option{inbox.WithHooks(s.hooks())}
	if w.mode == storeOnFailure {
		opts = append(opts, inbox.WithoutWarnings("overtaken", "pause-without-order")) // a serial start lacks WithoutOrder
	}

	for _, f := range w.features {
		switch {
		case f.option != nil:
			opts = append(opts, f.option)
		case f.middleware != nil:
			s.router.AddMiddleware(f.middleware)
		case f.decorator != nil:
			s.router.AddSubscriberDecorators(f.decorator)
		}
	}

	s.Service = fixture.New(t, db, opts...)

	if w.has(recalled) {
		learned := func() lesson.Lesson { return lesson.Lesson{Guarded: true, Turn: 3 * time.Second} }
		require.OK(t, lesson.Save(t.Context(), operator.OfInbox(s.Inbox).DB(), consumer, learned))
	}

	var err error

	s.events, err = s.Inbox.Publisher("events", publisher{s})
	require.OK(t, err)

	if w.has(poisonTopic) {
		s.poison, err = s.Inbox.Publisher("poison", s.newPoisonHandler(t))
		require.OK(t, err)
	}

	// A router closes with its last handler.
	s.router.AddConsumerHandler("idle", topic, running.NewBroker(), func(*message.Message) error { return nil })

	if w.has(broadcast) {
		s.addBroadcastHandler(t)
	}

	if w.has(plugin) {
		s.router.AddPlugin(s.Inbox.Plugin)
	}

	running.Run(t, s.router)
	t.Cleanup(s.releaseHanging)
	s.startHandler(t)

	if w.has(heartbeat) {
		fixture.StartUpkeep(t, s.Inbox)
	}

	return s
}

func (s *service) hooks() inbox.Hooks {
	return inbox.Hooks{
		Duplicate: func(_ context.Context, ev inbox.Event) { s.note(ev.ID, func(o *observation) { o.Duplicates++ }) },
		Collision: func(_ context.Context, ev inbox.Event) { s.note(ev.ID, func(o *observation) { o.Collisions++ }) },
	}
}

// asksForConcurrency reports whether the current start has WithConcurrency. The other starts have the default.
func (s *service) asksForConcurrency() bool { return s.starts%2 == 0 }

// isSerial reports whether no option of the current start lets stored messages run beside other messages.
func (s *service) isSerial() bool {
	hasKeys := s.mode.isOrdered() || s.has(keyedBroker)

	return s.mode != ordinary && !s.asksForConcurrency() && !hasKeys && !s.has(batching)
}

// refuseOverlap fails the test if a stored message runs beside another message although the service is serial. The
// model's broker delivers concurrently, so direct messages may overlap.
func (s *service) refuseOverlap(t *testing.T, h message.HandlerFunc) message.HandlerFunc {
	t.Helper()

	if !s.isSerial() || s.has(timeout) || s.has(ownAck) { // such calls go on after the end of their attempt
		return h
	}

	var calls sync.RWMutex

	return func(msg *message.Message) ([]*message.Message, error) {
		lock, unlock := calls.TryRLock, calls.RUnlock
		if a, _ := inbox.AttemptFromContext(msg.Context()); a.Number > 1 || !s.mode.isDirect() {
			lock, unlock = calls.TryLock, calls.Unlock
		}

		if lock() {
			defer unlock()
		} else {
			t.Errorf("%s runs beside another message", msg.UUID)
		}

		return h(msg)
	}
}

// subscriberOptions differ for each start.
func (s *service) subscriberOptions() []inbox.SubscriberOption {
	opts := []inbox.SubscriberOption{inbox.WithMaxAttempts(maxAttempts), inbox.WithBackoff(time.Hour, time.Hour)}
	if s.asksForConcurrency() {
		opts = append(opts, inbox.WithConcurrency(16+s.starts))
	}

	switch s.mode {
	case storeOnFailure:
		if opts = append(opts, inbox.WithStoreOnFailure()); !s.isSerial() {
			opts = append(opts, inbox.WithoutOrder())
		}
	case holdKeys:
		if opts = append(opts, inbox.WithStoreOnFailure()); !s.has(keyedBroker) {
			opts = append(opts, inbox.WithOrderingKey(customerOf))
		}
	case storeOrdered:
		opts = append(opts, inbox.WithOrderingKey(customerOf))
	case storeFirst, ordinary:
	}

	if s.has(timeout) {
		opts = append(opts, inbox.WithHandlerTimeout(s.timeout))
	}

	if s.has(poisonTopic) {
		opts = append(opts, inbox.WithPoisonQueue(s.poison, "poison"))
	}

	for _, f := range s.features {
		if f.subscriberOption != nil {
			opts = append(opts, f.subscriberOption)
		}
	}

	return opts
}

func (s *service) startHandler(t *testing.T) {
	t.Helper()

	s.broker, s.starts = &broker{Keyed: ordering.Keyed(s.has(keyedBroker))}, s.starts+1

	sub, h, err := s.connect(s.refuseOverlap(t, s.newHandler()))
	require.OK(t, err)

	var handler *message.Handler

	if s.has(outputs) {
		publishTopic := returnedTopic
		if s.has(emptyTopic) {
			publishTopic = ""
		}

		handler = s.router.AddHandler(consumer, topic, sub, publishTopic, s.routerPublisher(), h)
	} else {
		handler = s.router.AddConsumerHandler(consumer, topic, sub, fixture.WithoutOutputs(h))
	}

	require.OK(t, s.router.RunHandlers(context.Background()))

	s.stopHandler = func() {
		handler.Stop()
		require.Await(t, "the handler to stop", handler.Stopped())

		if s.entry != viaAddHandler { // whose users have no subscriber to close
			require.OK(t, sub.Close())
		}
	}
}

// connect puts the inbox between the broker and the handler.
func (s *service) connect(h message.HandlerFunc) (message.Subscriber, message.HandlerFunc, error) {
	if s.mode == ordinary {
		s.broker.postpones = s.countFailure

		if s.has(onlyCopy) {
			return inMemory{s.broker}, s.Inbox.Middleware(h), nil
		}

		return s.broker, s.Inbox.Middleware(h), nil
	}

	switch s.entry {
	case viaAddHandler:
		return s.Inbox.WrapHandler(consumer, s.broker, h, s.subscriberOptions()...) // as AddHandler does
	case viaMiddleware:
		h = s.Inbox.Middleware(h)
	case viaInTx:
	}

	sub, err := s.Inbox.Subscriber(consumer, s.broker, s.subscriberOptions()...)

	return sub, inbox.RecordErrors(h), err
}

// countSilentFailures sees the errors that the router gets. No script returns a cancellation of its own.
func (s *service) countSilentFailures(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()

		outputs, err := h(msg)
		if errors.Is(err, context.Canceled) && ctx.Err() == nil {
			s.note(msg.UUID, func(o *observation) { o.SilentFailures++ })
		}

		return outputs, err
	}
}

// countFailure counts a nack that the event's script explains, and reports whether it does.
func (s *service) countFailure(id string) bool {
	if s.scriptOf(id).action == succeed {
		return false
	}

	s.note(id, func(o *observation) { o.Nacks++ })

	return true
}

func (s *service) addBroadcastHandler(t *testing.T) {
	t.Helper()

	s.broadcasts = new(broker)
	count := func(msg *message.Message) error {
		s.note(msg.UUID, func(o *observation) { o.Broadcasts++ })

		return nil
	}

	if s.entry == viaAddHandler {
		_, err := s.Inbox.AddConsumerHandler(s.router, broadcastHandler, topic, s.broadcasts, count)
		require.OK(t, err)
	} else {
		s.router.AddConsumerHandler(broadcastHandler, topic, s.broadcasts, count).AddMiddleware(s.Inbox.Middleware)
	}
}

// handleElsewhere lets another process handle a message, which then writes the effect.
func (s *service) handleElsewhere(t *testing.T, msg *message.Message, name, effect string, opts ...inbox.Option) {
	t.Helper()

	opts = append(opts, inbox.WithoutPreparedStatements(), fixture.Consumer(name), fixture.Source(topic))

	_, err := s.DB.NewUnmigrated(t, opts...).Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return s.insert(msg.Context(), tx, effect) })
	})(msg)
	require.OK(t, err)
}

// gate holds the next attempt at an event before its transaction.
type gate struct{ reached, open chan struct{} }

func (s *service) addGate(id string) gate {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.gates[id] = gate{make(chan struct{}), make(chan struct{})}

	return s.gates[id]
}

func (s *service) passGate(msg *message.Message) {
	s.mu.Lock()
	g, ok := s.gates[msg.UUID]
	delete(s.gates, msg.UUID)
	s.mu.Unlock()

	if ok {
		close(g.reached)

		select {
		case <-g.open:
		case <-msg.Context().Done():
		}
	}
}

// hanging is closed by the next releaseHanging.
func (s *service) hanging() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.unhang
}

func (s *service) releaseHanging() {
	s.mu.Lock()
	defer s.mu.Unlock()

	close(s.unhang)
	s.unhang = make(chan struct{})
}

func (s *service) note(id string, change func(o *observation)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.noted[id]
	change(&o)
	s.noted[id] = o
}

func (s *service) scriptOf(id string) script {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.scripts[id]
}

func (s *service) setScript(id string, script script) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.scripts[id] = script
}
