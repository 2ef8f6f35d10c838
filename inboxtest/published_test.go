package inboxtest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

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
		"published a message without its context": func(context.Context) *message.Message { return order("receipt") },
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
