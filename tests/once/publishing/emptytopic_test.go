package publishing_test

// Some services register their handlers with an empty publish topic, because their publisher reads each message's topic
// from its metadata.

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// byMetadata is a publisher that ignores the topic that it is given.
type byMetadata struct{ message.Publisher }

func (p byMetadata) Publish(_ string, messages ...*message.Message) error {
	return p.Publisher.Publish(messages[0].Metadata.Get("topic"), messages...)
}

// returnWithTopic returns a message for the topic "invoices", whose payload is the event's id.
func returnWithTopic(msg *message.Message) ([]*message.Message, error) {
	invoice := newMessage(msg.Context(), msg.UUID)
	invoice.Metadata.Set("topic", "invoices")

	return []*message.Message{invoice}, nil
}

// registration adds returnWithTopic to a router, with an empty publish topic.
type registration func(t *testing.T, s *service, router *message.Router, source message.Subscriber, pub message.Publisher)

func underMiddleware(_ *testing.T, s *service, router *message.Router, source message.Subscriber, pub message.Publisher) {
	router.AddHandler("billing", "orders", source, "", pub, returnWithTopic).AddMiddleware(s.Inbox.Middleware)
}

var registrations = map[string]registration{
	"under the middleware": underMiddleware,
	"under AddHandler": func(t *testing.T, s *service, router *message.Router, source message.Subscriber, pub message.Publisher) {
		_, err := s.Inbox.AddHandler(router, "billing", "orders", source, "", pub, returnWithTopic, inbox.WithoutOrder(), soonAgain)
		require.OK(t, err)
	},
	"under Subscriber": func(t *testing.T, s *service, router *message.Router, source message.Subscriber, pub message.Publisher) {
		stored, err := s.Inbox.Subscriber("billing", source, soonAgain)
		require.OK(t, err)
		underMiddleware(t, s, router, stored, pub)
	},
}

var soonAgain = inbox.WithBackoff(time.Millisecond, 20*time.Millisecond)

// start runs a router whose publisher is wrapped by the inbox, if isWrapped is set.
func (register registration) start(t *testing.T, s *service, isWrapped bool) running.Broker {
	t.Helper()

	var pub message.Publisher = byMetadata{s.broker}

	if isWrapped {
		pub = fixture.NewPublisher(t, s.Inbox, "by metadata", pub)
	}

	source, router := running.NewBroker(), message.NewDefaultRouter(nil)
	register(t, s, router, source, pub)
	running.Run(t, router)

	return source
}

func TestAnEmptyPublishTopicSendsEachMessageOnce(t *testing.T) {
	t.Parallel()

	ids := running.Numbered("e%d", 5)
	invoices := running.Numbered("invoices:e%d", len(ids))

	onOneDialect(t, "on plain Watermill without duplicates", func(t *testing.T, s *service) {
		source := registration(func(_ *testing.T, _ *service, router *message.Router, source message.Subscriber, pub message.Publisher) {
			router.AddHandler("billing", "orders", source, "", pub, returnWithTopic)
		}).start(t, s, false)

		for _, id := range ids {
			s.finish(t, source, id)
		}

		s.broker.require(t, invoices...)
	})

	for name, register := range registrations {
		for _, isWrapped := range []bool{true, false} {
			testdb.ForEachDialect(t, fmt.Sprintf("%s, wrapped %t", name, isWrapped), withService(func(t *testing.T, s *service) {
				source := register.start(t, s, isWrapped)

				for _, id := range ids {
					for range 3 {
						s.finish(t, source, id)
					}
				}

				s.broker.require(t, invoices...)
				s.awaitForgotten(t)
			}))
		}
	}
}

func TestAnEmptyPublishTopicSurvivesAPublishersOutage(t *testing.T) {
	t.Parallel()

	withTiming(t, resendingSoon, "because its message waits, and is resent", func(t *testing.T, s *service) {
		accept := s.broker.refuseUntil("e1")
		require.Equal(t, "acked", deliver(t, registration(underMiddleware).start(t, s, true), "e1"), false)
		require.Eventually(t, "the message waits", func() bool { return len(s.WaitingOutputs(t)) == 1 })

		accept()
		fixture.StartUpkeep(t, s.Inbox)
		s.awaitForgotten(t)
		s.broker.require(t, "invoices:e1")
	})

	for name, register := range registrations {
		testdb.ForEachDialect(t, name+" with a redelivery", withService(func(t *testing.T, s *service) {
			s.broker.refuse("e1", 2)
			source := register.start(t, s, true)

			s.finish(t, source, "e1")
			s.finish(t, source, "e1")
			s.broker.require(t, "invoices:e1")
			s.awaitForgotten(t)
		}))
	}
}

func TestAnEmptyPublishTopic(t *testing.T) {
	t.Parallel()

	withTiming(t, neverExpiring, "makes a duplicate in another process wait", func(t *testing.T, s *service) {
		isReserved := make(chan bool, 1)
		s.broker.before = func(*message.Message) error {
			key := inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"})
			saved, err := s.Store(t).ReadOutputs(t.Context(), store.Event{Key: identity.Key(key)})
			isReserved <- saved.Reservation.IsSet()

			return err
		}

		s.finish(t, registration(underMiddleware).start(t, s, true), "e1")
		require.Equal(t, "is reserved", <-isReserved, true)
	})

	withTiming(t, neverExpiring, "sends each message once from two instances", func(t *testing.T, s *service) {
		other, ids := newService(t, s.DB), running.Numbered("e%02d", 20)
		sources := []running.Broker{registration(underMiddleware).start(t, s, true), registration(underMiddleware).start(t, other, false)}

		var copies []*message.Message

		for _, id := range ids {
			for _, source := range sources {
				msg := message.NewMessage(id, nil)
				source <- msg

				copies = append(copies, msg)
			}
		}

		for _, msg := range copies {
			require.Await(t, "the ack of "+msg.UUID, msg.Acked())
		}

		sent := slices.Sorted(slices.Values(slices.Concat(s.broker.all(), other.broker.all())))
		require.Equal(t, "published", sent, running.Numbered("invoices:e%02d", len(ids)))
	})

	onOneDialect(t, "keeps a reply for a repeated request", func(t *testing.T, s *service) {
		source := registration(underMiddleware).start(t, s, true)

		for range 2 {
			request := message.NewMessage("e1", nil)
			request.Metadata.Set(identity.OperationKey, "op")
			source.Deliver(t, request)
		}

		s.broker.require(t, "invoices:e1", "invoices:e1")
		fixture.RequireReplyStays(t, s.DB, s.Inbox)
	})
}
