package publishing_test

import (
	"bytes"
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// decorated changes each message before its publisher gets it.
type decorated struct {
	message.Publisher

	change func(msg *message.Message)
}

func (d decorated) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		d.change(msg)
	}

	return d.Publisher.Publish(topic, messages...)
}

func setTenant(msg *message.Message) {
	tenant, _ := msg.Context().Value(tenantKey{}).(string)
	msg.Metadata.Set("tenant", tenant)
}

func setTenantIfKnown(msg *message.Message) {
	if msg.Context().Value(tenantKey{}) != nil {
		setTenant(msg)
	}
}

func ofTenant(ctx context.Context) context.Context {
	return context.WithValue(ctx, tenantKey{}, "acme")
}

// decorate returns another process of the service, with a decorator on one side of Inbox.Publisher.
func (s *service) decorate(t *testing.T, outside bool, change func(*message.Message)) *service {
	t.Helper()

	s = newServiceWithoutPublisher(t, s.DB)

	if outside {
		s.addPublisher(t)
		s.events = decorated{s.events, change}

		return s
	}

	s.events = fixture.NewPublisher(t, s.Inbox, "events", decorated{s.broker, change})

	return s
}

func TestALaterMessageIsTheSameMessage(t *testing.T) {
	t.Parallel()

	failOnce := func(t *testing.T, s *service) {
		t.Helper()
		s.broker.refuse("1", 1)
		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error { return s.publish(ofTenant(ctx), "1") }), errBrokerDown)
	}
	requireSame := func(t *testing.T, first, later *service) {
		t.Helper()
		require.Equal(t, "messages", len(later.broker.all()), 1)
		require.Equal(t, "tenant", later.broker.messages[0].Metadata.Get("tenant"), "acme")
		require.Equal(t, "the same message", later.broker.messages[0].Equals(first.broker.refused[0]), true)
	}

	for side, outside := range map[string]bool{"outside": true, "inside": false} {
		onOneDialect(t, side+": a redelivery to the same process", func(t *testing.T, s *service) {
			s = s.decorate(t, outside, setTenant)
			failOnce(t, s)
			require.OK(t, s.Handle("e1", mustNotRun))
			requireSame(t, s, s)
		})

		withTiming(t, resendingSoon, side+": Run in another process", func(t *testing.T, s *service) {
			change := setTenantIfKnown // inside, the decorator runs again without the context
			if outside {
				change = setTenant
			}

			first, later := s.decorate(t, outside, change), s.decorate(t, outside, change)
			failOnce(t, first)
			require.OK(t, first.events.Close())

			fixture.StartUpkeep(t, later.Inbox)
			s.awaitForgotten(t)
			requireSame(t, first, later)
		})

		onOneDialect(t, side+": a returned message in another process", func(t *testing.T, s *service) {
			handler := func(msg *message.Message) ([]*message.Message, error) {
				return []*message.Message{newMessage(ofTenant(msg.Context()), "1")}, nil
			}

			first, later := s.decorate(t, outside, setTenantIfKnown), s.decorate(t, outside, setTenantIfKnown)
			first.broker.refuse("1", 1)
			require.Equal(t, "acked", deliver(t, first.route(t, first.events, handler), "e1"), false)
			require.OK(t, first.events.Close())

			later.finish(t, later.route(t, later.events, handler), "e1")
			requireSame(t, first, later)
		})
	}

	onOneDialect(t, "a decorator inside encodes the payload only once", func(t *testing.T, s *service) {
		s = s.decorate(t, false, func(msg *message.Message) {
			if msg.Metadata.Get("encoding") == "" {
				msg.Metadata.Set("encoding", "doubled")
				msg.Payload = bytes.Repeat(msg.Payload, 2)
			}
		})

		s.broker.refuse("11", 1)
		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error { return s.publish(ctx, "1") }), errBrokerDown)
		require.OK(t, s.Handle("e1", mustNotRun))
		s.broker.require(t, "paid:11")
	})
}
