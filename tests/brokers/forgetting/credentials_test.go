package forgetting_test

// This test is about the metadata that no letter may keep.

import (
	"maps"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestALetterHasNoCredentials(t *testing.T) {
	t.Parallel()

	// Names that only end like a credential's name may hold a tenant or an id.
	harmless := message.Metadata{"tenant": "acme", "payment_authorization": "p-1", "Grpcgateway-Tenant-Cookie": "acme"}
	order := func(payload string) *message.Message {
		msg := message.NewMessage("e1", []byte(payload))
		msg.Metadata = message.Metadata{
			"Authorization": "a", "proxy-authorization": "b", "COOKIE": "c", "x-Api-Key": "d", "X-Auth-Token": "e",
			"X-Forwarded-Authorization": "f", "grpcgateway-authorization": "g", "Grpcgateway-Cookie": "h",
		}
		maps.Copy(msg.Metadata, harmless)

		return msg
	}

	testdb.ForEachDialect(t, "of a refused event", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inMemory)
		s.start(t, s.chargeWithoutContext)
		require.OK(t, s.pub.Publish(s.topic, order("first")))
		require.Equal(t, "metadata", s.awaitLetters(t, 1)[0].Message.Metadata, harmless)
	})

	for mode, add := range map[string]func(s *fixture.Service, r *message.Router, sub message.Subscriber, h message.NoPublishHandlerFunc) error{
		"ib.Middleware": func(s *fixture.Service, r *message.Router, sub message.Subscriber, h message.NoPublishHandlerFunc) error {
			r.AddConsumerHandler("billing", "orders", sub, h).AddMiddleware(s.Inbox.Middleware)

			return nil
		},
		"ib.AddHandler": func(s *fixture.Service, r *message.Router, sub message.Subscriber, h message.NoPublishHandlerFunc) error {
			_, err := s.Inbox.AddConsumerHandler(r, "billing", "orders", sub, h, inbox.WithCollisionDeadLetters())

			return err
		},
		"ib.Subscriber": func(s *fixture.Service, r *message.Router, sub message.Subscriber, h message.NoPublishHandlerFunc) error {
			stored, err := s.Inbox.Subscriber("billing", sub)
			r.AddConsumerHandler("billing", "orders", stored, h).AddMiddleware(s.Inbox.Middleware)

			return err
		},
	} {
		testdb.ForEachDialect(t, "of a collision under "+mode, func(t *testing.T, db *testdb.DB) {
			s, router, broker := fixture.New(t, db), running.NewRouter(t), running.NewBroker()

			require.OK(t, add(s, router, broker, func(msg *message.Message) error {
				return s.Write(msg.Context(), "token "+msg.Metadata["Authorization"])
			}))
			running.Run(t, router)

			broker.Deliver(t, order("first"))
			db.AwaitEffects(t, "token a")
			broker.Deliver(t, order("second"))
			require.Equal(t, "metadata", testdb.AwaitDead(t, s.Inbox, 1)[0].Message.Metadata, harmless)
		})
	}
}
