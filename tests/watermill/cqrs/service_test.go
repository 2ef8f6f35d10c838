package cqrs_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type (
	orderPlaced    struct{ Order string }
	orderCancelled struct{ Order string }
	placeOrder     struct{ Order string }
)

var (
	marshaler   = cqrs.JSONMarshaler{GenerateName: cqrs.StructName}
	errBusiness = errors.New("out of stock")
)

// cqrsRouter is a router with a database, and an in-memory Pub/Sub that redelivers nacked messages at once.
type cqrsRouter struct {
	*message.Router
	db     *testdb.DB
	pubsub *gochannel.GoChannel
}

// newCQRSRouter returns a service that has the inbox in front of all handlers.
func newCQRSRouter(t testing.TB) *cqrsRouter {
	t.Helper()

	return newCQRSRouterOn(t, testdb.OpenWithEffects(t, testdb.Default()))
}

func newCQRSRouterOn(t testing.TB, db *testdb.DB) *cqrsRouter {
	t.Helper()

	router := running.NewRouter(t)
	router.AddMiddleware(db.New(t).Middleware)

	return &cqrsRouter{router, db, running.NewPubSub(t)}
}

// deliver publishes a command or event with this id, and returns when all its handlers have acked it.
func (s *cqrsRouter) deliver(t testing.TB, id string, v any) {
	t.Helper()

	msg, err := marshaler.Marshal(v)
	require.OK(t, err)

	msg.UUID = id
	running.Publish(t, s.pubsub, "shop", msg)
}

// requireRecorded fails unless the ledger has exactly these rows, each in the form "consumer, type, id".
func (s *cqrsRouter) requireRecorded(t testing.TB, want ...string) {
	t.Helper()

	got := s.db.Lines(t, "SELECT consumer, event_type, event_id FROM "+s.db.Table("inbox")+" ORDER BY 1, 2, 3")
	require.Equal(t, "recorded events", got, want)
}

func (s *cqrsRouter) addEventHandlers(t testing.TB, ackUnknown bool, handlers ...cqrs.EventHandler) {
	t.Helper()

	p, err := cqrs.NewEventProcessorWithConfig(s.Router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "shop", nil },
		SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return s.pubsub, nil
		},
		AckOnUnknownEvent: ackUnknown,
		Marshaler:         marshaler,
	})
	require.OK(t, err)
	require.OK(t, p.AddHandlers(handlers...))
}

func (s *cqrsRouter) addGroup(t testing.TB, name string, ackUnknown bool, handlers ...cqrs.GroupEventHandler) {
	t.Helper()

	p, err := cqrs.NewEventGroupProcessorWithConfig(s.Router, cqrs.EventGroupProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) {
			return "shop", nil
		},
		SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return s.pubsub, nil
		},
		AckOnUnknownEvent: ackUnknown,
		Marshaler:         marshaler,
	})
	require.OK(t, err)
	require.OK(t, p.AddHandlersGroup(name, handlers...))
}

// addCommandHandler adds a handler. onHandle may be nil.
func (s *cqrsRouter) addCommandHandler(
	t testing.TB, ackErrors bool, onHandle cqrs.CommandProcessorOnHandleFn, h cqrs.CommandHandler,
) {
	t.Helper()

	p, err := cqrs.NewCommandProcessorWithConfig(s.Router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) {
			return "shop", nil
		},
		SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return s.pubsub, nil
		},
		OnHandle:                 onHandle,
		AckCommandHandlingErrors: ackErrors,
		Marshaler:                marshaler,
	})
	require.OK(t, err)
	require.OK(t, p.AddHandlers(h))
}
