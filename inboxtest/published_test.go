package inboxtest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

// uuidSet is a publisher that records the distinct UUIDs.
type uuidSet struct{ sync.Map }

func (s *uuidSet) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		s.Store(msg.UUID, true)
	}

	return nil
}

func (*uuidSet) Close() error { return nil }

func (s *uuidSet) size() (n int) {
	for range s.Range {
		n++
	}

	return n
}

// chargeAndPublish returns a handler that publishes the message that receipt makes from the handler's context.
func chargeAndPublish(t *testing.T, env *inboxtest.Env, broker *uuidSet, receipt func(context.Context) *message.Message) message.NoPublishHandlerFunc {
	t.Helper()

	publisher, err := env.Inbox.Publisher("events", broker)
	if err != nil {
		t.Fatal(err)
	}

	return func(msg *message.Message) error {
		return errors.Join(charge(msg), publisher.Publish("receipts", receipt(msg.Context())))
	}
}

func receiptWith(ctx context.Context) *message.Message {
	receipt := order("receipt")
	receipt.SetContext(ctx)

	return receipt
}

func TestAPublishedMessageIsDeliveredUnderOneUUID(t *testing.T) {
	t.Parallel()

	env, broker, msg := newEnv(t), &uuidSet{}, order("1")
	handler := chargeAndPublish(t, env, broker, receiptWith)

	inboxtest.RequireOnce(t, env, handler, msg, inboxtest.Count(t, `SELECT count(*) FROM charges`))

	published, err := inboxtest.Deliver(t, env, handler, msg)
	if err != nil || len(published) != 1 || string(published[0].Payload) != "receipt" || broker.size() != 1 {
		t.Errorf("Deliver returned %d messages, and the broker saw %d UUIDs: %v", len(published), broker.size(), err)
	}
}

func TestMistakesInPublishingAreFound(t *testing.T) {
	t.Parallel()

	for want, receipt := range map[string]func(context.Context) *message.Message{
		"has no UUID": func(ctx context.Context) *message.Message { return message.NewMessageWithContext(ctx, "", nil) },
		"":            func(ctx context.Context) *message.Message { return receiptWith(inbox.WithoutTx(ctx)) },
	} {
		env := newEnv(t)
		handler := chargeAndPublish(t, env, &uuidSet{}, receipt)

		failure := failureOf(t, func(t testing.TB) {
			t.Helper()
			inboxtest.RequireOnce(t, env, handler, order("1"), inboxtest.Count(t, `SELECT count(*) FROM charges`))
		})
		if !strings.Contains(failure, want) || want == "" && failure != "" {
			t.Errorf("the failure is %q, want %q", failure, want)
		}
	}
}

func TestAMessageWithoutTheContextIsAMistakeOnlyBeforeTheFirstWrite(t *testing.T) {
	t.Parallel()

	env, charges := newEnv(t), inboxtest.Count(t, `SELECT count(*) FROM charges`)
	inboxtest.RequireOnce(t, env, chargeAndPublish(t, env, &uuidSet{}, func(context.Context) *message.Message { return order("receipt") }),
		order("1"), charges)

	events, err := env.Inbox.Publisher("early", &uuidSet{})
	if err != nil {
		t.Fatal(err)
	}

	failure := failureOf(t, func(t testing.TB) {
		t.Helper()
		inboxtest.RequireOnce(t, env, func(msg *message.Message) error {
			published := events.Publish("paid", order("receipt"))
			_, err := env.Inbox.DB().ExecContext(msg.Context(), `INSERT INTO charges (order_id) VALUES ('2')`)

			return errors.Join(published, err)
		}, order("2"), inboxtest.Count(t, `SELECT count(*) FROM charges WHERE order_id = '2'`))
	})
	if !strings.Contains(failure, "published a message without its context") {
		t.Errorf("the failure is %q", failure)
	}
}

// flakyBroker records the payloads of its messages. Its first call for the topic "flaky" fails.
type flakyBroker struct {
	failed   bool
	payloads []string
}

func (b *flakyBroker) Publish(topic string, messages ...*message.Message) error {
	if topic == "flaky" && !b.failed {
		b.failed = true

		return errors.New("the broker is down")
	}

	b.payloads = append(b.payloads, payloadsOf(messages)...)

	return nil
}

func (*flakyBroker) Close() error { return nil }

func payloadsOf(messages []*message.Message) (payloads []string) {
	for _, msg := range messages {
		payloads = append(payloads, string(msg.Payload))
	}

	return payloads
}

// publishTo returns a handler that charges, publishes a message to each topic with the topic as its payload, and returns a receipt.
func publishTo(t *testing.T, env *inboxtest.Env, broker message.Publisher, topics ...string) message.HandlerFunc {
	t.Helper()

	publisher, err := env.Inbox.Publisher("events", broker)
	if err != nil {
		t.Fatal(err)
	}

	return func(msg *message.Message) ([]*message.Message, error) {
		err := charge(msg)
		for _, topic := range topics {
			err = errors.Join(err, publisher.Publish(topic, message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), []byte(topic))))
		}

		return []*message.Message{order("receipt")}, err
	}
}

func TestDeliverReturnsEachMessageOnceAfterAFailedPublish(t *testing.T) {
	t.Parallel()

	env, broker, msg := newEnv(t), &flakyBroker{}, order("1")
	handler := publishTo(t, env, broker, "steady", "flaky")

	published, err := inboxtest.Deliver(t, env, handler, msg)
	if got := payloadsOf(published); err == nil || !slices.Equal(got, []string{"steady", "flaky"}) {
		t.Fatalf("the first delivery returned %q and the error %v", got, err)
	}

	for range 2 {
		published, err := inboxtest.Deliver(t, env, handler, msg)
		if got := payloadsOf(published); err != nil || !slices.Equal(got, []string{"steady", "flaky", "receipt"}) {
			t.Fatalf("a duplicate returned %q and the error %v", got, err)
		}
	}

	if !slices.Equal(broker.payloads, []string{"steady", "flaky"}) {
		t.Errorf("the broker got %q", broker.payloads)
	}
}

func TestDeliverReturnsOnlyTheNewMessagesOfAForgottenEvent(t *testing.T) {
	t.Parallel()

	env, msg := newEnv(t), order("1")
	handler := publishTo(t, env, &flakyBroker{}, "steady")

	for range 2 {
		published, err := inboxtest.Deliver(t, env, handler, msg)
		if got := payloadsOf(published); err != nil || !slices.Equal(got, []string{"steady", "receipt"}) {
			t.Fatalf("Deliver returned %q and the error %v", got, err)
		}

		if found, err := env.Inbox.Forget(t.Context(), inbox.Event{Consumer: "inboxtest", Source: "inboxtest_in", ID: msg.UUID}); !found || err != nil {
			t.Fatalf("the event was not forgotten: %v", err)
		}
	}
}

// The inbox's timer would write while the test uses the database, or while it removes the file.
func TestNoDeletionIsLeftForTheTimer(t *testing.T) {
	t.Parallel()

	env := newEnv(t)
	handler := publishTo(t, env, &flakyBroker{}, "steady")
	saved := inboxtest.Count(t, `SELECT count(*) FROM inbox_outputs`)

	if _, err := inboxtest.Deliver(t, env, handler, order("1")); err != nil || saved(env.DB) != 0 {
		t.Errorf("%d rows of outputs after Deliver: %v", saved(env.DB), err)
	}

	inboxtest.RequireOnce(t, env, handler, order("2"), inboxtest.Count(t, `SELECT count(*) FROM charges`))

	if n := saved(env.DB); n != 0 {
		t.Errorf("%d rows of outputs after RequireOnce", n)
	}
}

func TestTheCleanupDeletesWhatTheTestHasPublishedWithoutDeliver(t *testing.T) {
	t.Parallel()

	db := newEnv(t).DB

	t.Cleanup(func() { // after the cleanup of env
		if n := inboxtest.Count(t, `SELECT count(*) FROM shop_outputs`)(db); n != 0 {
			t.Errorf("%d rows of outputs after the cleanup", n)
		}
	})

	env := inboxtest.NewWith(t, db, inbox.SQLite,
		inbox.WithTable("shop"), inbox.WithConsumer(func(*message.Message) string { return "shop" }))

	handler := chargeAndPublish(t, env, &uuidSet{}, receiptWith)
	if _, err := env.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) })(order("1")); err != nil {
		t.Fatal(err)
	}
}

func TestAHandlerThatRepliesPasses(t *testing.T) {
	t.Parallel()

	request := order("1")
	request.Metadata.Set("_watermill_requestreply_op_id", "1")

	inboxtest.RequireOnce(t, newEnv(t), chargeWithReceipt, request, inboxtest.Count(t, `SELECT count(*) FROM charges`))
}

func TestAHandlerWithoutItsContextPassesWithAutoJoin(t *testing.T) {
	t.Parallel()

	for _, dropped := range []context.Context{context.Background(), context.TODO()} {
		env, broker, msg := newEnv(t, inbox.WithAutoJoin()), &uuidSet{}, order("1")

		publisher, err := env.Inbox.Publisher("events", broker)
		if err != nil {
			t.Fatal(err)
		}

		handler := func(*message.Message) error {
			_, err := env.Inbox.DB().ExecContext(dropped, insertCharge, "1")

			return errors.Join(err, publisher.Publish("receipts", receiptWith(dropped)))
		}

		inboxtest.RequireOnce(t, env, handler, msg, inboxtest.Count(t, `SELECT count(*) FROM charges`))

		published, err := inboxtest.Deliver(t, env, handler, msg)
		if err != nil || len(published) != 1 || broker.size() != 1 {
			t.Errorf("Deliver returned %d messages, and the broker saw %d UUIDs: %v", len(published), broker.size(), err)
		}
	}
}
