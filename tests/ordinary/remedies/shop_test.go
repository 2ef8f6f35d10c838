package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A day has this many orders, in two waves. The database fails during the second wave.
const (
	wave   = 4
	orders = 2 * wave
)

var errFirstAttempt = errors.New("the first attempt fails")

// shop is the README's service. A case calls open, may change the middlewares, and then calls start and day.
type shop struct {
	t          *testing.T
	follows    bool // the service follows the case's advice
	isOrdinary bool // open leaves out the poison queue, Retry and Timeout

	db     *testdb.DB // for the test's own statements; it has no outage
	pool   *testdb.DB // the service's pool
	outage *outage
	source running.Broker
	broker *running.Sink
	log    fixture.Log
	router *message.Router

	// expected has the names of the warnings and failures that the service may log although it follows the advice.
	expected []string

	// Set by open.
	ib                          *inbox.Inbox
	repo                        *sql.DB
	events                      message.Publisher
	poisonQueue, retry, timeout message.HandlerMiddleware
	middlewares                 []message.HandlerMiddleware // run adds them to the router

	failed sync.Map // the UUIDs of the messages that have had their failed attempt
}

func newShop(t *testing.T, db *testdb.DB, follows bool) *shop {
	t.Helper()

	pool, outage := openWithOutage(t, db)
	pool.SetMaxOpenConns(20)
	pool.SetDuration(t, "Refusal", time.Millisecond)
	pool.SetDuration(t, "Poll", 100*time.Millisecond)
	pool.SetDuration(t, "MaxProbeBackoff", 100*time.Millisecond)

	return &shop{
		t: t, follows: follows, db: db, pool: pool, outage: outage,
		source: running.NewBroker(), broker: new(running.Sink), log: fixture.NewLog(), router: running.NewRouter(t),
	}
}

// newInstance returns another process of the service, on the same database.
func (s *shop) newInstance() *shop {
	s.t.Helper()

	other := newShop(s.t, s.db, s.follows)
	other.isOrdinary = s.isOrdinary

	return other
}

// openCareless opens a service on the same database that does not follow the advice, such as the version before a fix.
func (s *shop) openCareless() *shop {
	s.t.Helper()

	other := newShop(s.t, s.db, false)
	other.open()

	return other
}

// open applies the README's diff with all middlewares, and the checklist's options. Both timeouts are long, for busy machines.
func (s *shop) open(opts ...inbox.Option) {
	s.t.Helper()

	if s.db.Engine != testdb.SQLite {
		opts = append([]inbox.Option{inbox.WithTxTimeout(require.Patience + 10*time.Second)}, opts...)
	}

	s.openWithoutTxTimeout(opts...)
}

// openOrdinary is open for a service without a poison queue, Retry and Timeout.
func (s *shop) openOrdinary(opts ...inbox.Option) {
	s.t.Helper()
	s.isOrdinary = true
	s.open(opts...)
}

// openImpatiently is open for a service whose handlers' contexts end soon after their messages are cancelled.
func (s *shop) openImpatiently() {
	s.t.Helper()
	s.pool.SetDuration(s.t, "Grace", time.Millisecond)
	s.pool.SetDuration(s.t, "Overtime", time.Millisecond)
	s.openWithoutTxTimeout()
}

// openWithoutTxTimeout is open for a service that keeps the deadlock watch.
func (s *shop) openWithoutTxTimeout(opts ...inbox.Option) {
	s.t.Helper()

	defaults := []inbox.Option{inbox.WithLogger(s.log), inbox.WithRetention(30 * 24 * time.Hour)}
	s.wire(s.pool.New(s.t, append(defaults, opts...)...))
}

// wire gives the service an inbox, and the README's middlewares.
func (s *shop) wire(ib *inbox.Inbox) {
	s.t.Helper()

	s.ib = ib
	s.repo = s.ib.DB()
	s.t.Cleanup(func() { require.OK(s.t, s.repo.Close()) })

	poisonQueue, err := middleware.PoisonQueue(s.broker, "poison")
	require.OK(s.t, err)

	s.events = fixture.NewPublisher(s.t, s.ib, "events", s.broker)
	s.poisonQueue = poisonQueue
	s.retry = middleware.Retry{MaxRetries: 5, InitialInterval: time.Millisecond}.Middleware
	s.timeout = middleware.Timeout(require.Patience)
	s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(s.poisonQueue), s.retry, s.ib.Middleware, s.timeout}
	s.router.AddPlugin(s.ib.Plugin)

	if s.isOrdinary {
		s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), s.ib.Middleware}
	}
}

// startCalm runs the router with h as the handler "billing".
func (s *shop) startCalm(h message.NoPublishHandlerFunc) (stop func()) {
	s.t.Helper()
	s.router.AddConsumerHandler("billing", "orders", s.source, h)

	return s.run()
}

// start is startCalm with the outage and the failed attempts of [shop.troubled].
func (s *shop) start(h message.NoPublishHandlerFunc) (stop func()) {
	s.t.Helper()

	return s.startCalm(s.troubled(h))
}

// startRetried is start with ib.AddConsumerHandler, on a router as in docs/dead-letters.md. Wait for the retries with
// s.db.AwaitEmptyQueue or testdb.AwaitDead.
func (s *shop) startRetried(h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (stop func()) {
	s.t.Helper()
	s.skipRetryingMiddlewares()
	s.addRetried(s.troubled(h), s.retryOptions(opts...)...)

	return s.run()
}

// addRetried adds the handler "billing" with ib.AddConsumerHandler.
func (s *shop) addRetried(h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) *message.Handler {
	s.t.Helper()

	handler, err := s.ib.AddConsumerHandler(s.router, "billing", "orders", s.source, h, opts...)
	require.OK(s.t, err)

	return handler
}

// startStoredBilling is startCalm behind a Subscriber.
func (s *shop) startStoredBilling(h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (stop func()) {
	s.t.Helper()
	s.router.AddConsumerHandler("billing", "orders", s.subscriber("billing", s.source, opts...), h)

	return s.run()
}

func (s *shop) subscriber(consumer string, source message.Subscriber, opts ...inbox.SubscriberOption) message.Subscriber {
	s.t.Helper()

	stored, err := s.ib.Subscriber(consumer, source, opts...)
	require.OK(s.t, err)

	return stored
}

// retryOptions returns the options that replace Retry and PoisonQueue, followed by more.
func (s *shop) retryOptions(more ...inbox.SubscriberOption) []inbox.SubscriberOption {
	return append([]inbox.SubscriberOption{
		inbox.WithPoisonQueue(s.events, "poison"),
		inbox.WithMaxAttempts(5),
		inbox.WithLease(shortRemedyLease),
		inbox.WithBackoff(time.Millisecond, 20*time.Millisecond),
	}, more...)
}

// run runs the router, for a case that adds its handlers itself.
func (s *shop) run() (stop func()) {
	s.t.Helper()
	s.router.AddMiddleware(s.middlewares...)

	return running.Run(s.t, s.router)
}

// troubled begins the outage in the first call of the second wave, and fails each message's first successful call.
func (s *shop) troubled(h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		if numberOf(msg) >= wave {
			s.outage.begin()
		}

		if err := h(msg); err != nil {
			return err
		}

		return s.failOnce(msg)
	}
}

// failOnce returns an error the first time that it sees a message.
func (s *shop) failOnce(msg *message.Message) error {
	_, again := s.failed.LoadOrStore(msg.UUID, true)
	if again {
		return nil
	}

	return errFirstAttempt
}

// newOrder returns an event of one of two accounts. Its payload is its number.
func newOrder(number int) *message.Message {
	msg := message.NewMessage(watermill.NewUUID(), []byte(strconv.Itoa(number)))
	msg.Metadata.Set("name", "OrderPlaced")
	msg.Metadata.Set("account", strconv.Itoa(number%2))
	middleware.SetCorrelationID(watermill.NewUUID(), msg)

	return msg
}

// newOrders returns the orders with the numbers from 0 to count-1.
func newOrders(count int) []*message.Message {
	all := make([]*message.Message, count)
	for number := range all {
		all[number] = newOrder(number)
	}

	return all
}

func numberOf(msg *message.Message) int {
	number, _ := strconv.Atoi(string(msg.Payload))

	return number
}

// day delivers both waves of orders, and then each order again. It returns the orders.
func (s *shop) day() []*message.Message {
	s.t.Helper()

	return s.dayOfEditedOrders(func(*message.Message) {})
}

// dayOfEditedOrders is day with a producer that edits each order before it publishes the order.
func (s *shop) dayOfEditedOrders(edit func(order *message.Message)) []*message.Message {
	s.t.Helper()

	all := newOrders(orders)
	for _, order := range all {
		edit(order)
	}

	s.deliver(all[:wave]...)
	s.deliver(all[wave:]...)
	s.outage.await()
	s.deliver(all...)

	return all
}

// runDay runs a day with a handler, and returns its summary.
func (s *shop) runDay(h message.NoPublishHandlerFunc) string {
	s.t.Helper()
	s.start(h)
	s.day()

	return s.summary()
}

// deliverInTurn delivers each message when the previous message is acked.
func (s *shop) deliverInTurn(messages ...*message.Message) {
	s.t.Helper()

	for _, msg := range messages {
		s.deliver(msg)
	}
}

// deliver sends copies of the messages in order without waiting for acks, and sends the nacked messages again.
func (s *shop) deliver(messages ...*message.Message) {
	s.t.Helper()

	patience := time.After(require.Patience)

	for len(messages) > 0 {
		sent := make([]*message.Message, len(messages))
		for i, msg := range messages {
			sent[i] = msg.Copy()
			s.source <- sent[i]
		}

		var nacked []*message.Message

		for i, msg := range sent {
			select {
			case <-msg.Acked():
			case <-msg.Nacked():
				nacked = append(nacked, messages[i])
			case <-patience:
				s.t.Fatalf("message %d was not acked; the log has %v", numberOf(messages[i]), s.log.Errors())
			}
		}

		messages = nacked
	}
}

// deliverOnce sends a copy of the message, and returns "acked" or "nacked".
func (s *shop) deliverOnce(msg *message.Message) string {
	return s.deliverOnceFrom(s.source, msg)
}

// deliverOnceFrom is deliverOnce for another handler's source.
func (s *shop) deliverOnceFrom(source running.Broker, msg *message.Message) string {
	sent := msg.Copy()
	source <- sent

	return answerTo(sent)
}

// send delivers a copy of the message with the subscriber's context ctx, and returns that copy without waiting for its answer.
func (s *shop) send(ctx context.Context, msg *message.Message) (sent *message.Message) {
	sent = msg.Copy()
	sent.SetContext(ctx)
	s.source <- sent

	return sent
}

// answerTo waits for the router's answer to a delivered message.
func answerTo(sent *message.Message) string {
	select {
	case <-sent.Acked():
		return "acked"
	case <-sent.Nacked():
		return "nacked"
	case <-time.After(require.Patience):
		return "unanswered"
	}
}

// write adds a row to the table of effects, as a repository on ib.DB does.
func (s *shop) write(ctx context.Context, effect string) error {
	return s.pool.WriteEffect(ctx, s.repo, effect)
}

// exec runs a statement as a repository on ib.DB does.
func (s *shop) exec(ctx context.Context, statement string, args ...any) error {
	_, err := s.repo.ExecContext(ctx, statement, args...)

	return err
}

// countEffects reads the table of effects as a repository on ib.DB does.
func (s *shop) countEffects(ctx context.Context) (int, error) {
	return guideNumber(ctx, s, "SELECT count(*) FROM "+s.db.Table("effects"))
}

// charge is a handler that writes the order's number.
func (s *shop) charge(msg *message.Message) error { return s.write(msg.Context(), string(msg.Payload)) }

// allOnce is the summary of a day on which each order has had one effect.
const allOnce = "8 effects, 0 repeated, 0 poisoned"

// summary counts the distinct effects, the effects with several rows, and the distinct poisoned messages.
func (s *shop) summary() string {
	s.t.Helper()

	effects := s.db.Effects(s.t)
	repeated := 0

	for _, rows := range effects {
		if rows > 1 {
			repeated++
		}
	}

	return fmt.Sprintf("%d effects, %d repeated, %d poisoned", len(effects), repeated, s.broker.Distinct("poison"))
}

// warnings returns the names of the logged warnings and failures that neither the outage nor the case explains.
func (s *shop) warnings() (names []string) {
	for _, entry := range s.log.Errors() {
		name := fmt.Sprint(entry.Fields["warning"])
		if !slices.Contains(outageFailures, name) && !slices.Contains(s.expected, name) {
			names = append(names, name)
		}
	}

	slices.Sort(names)

	return slices.Compact(names)
}
