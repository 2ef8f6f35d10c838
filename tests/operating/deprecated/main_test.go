// Package deprecated_test checks that the deprecated API behaves as programs written for earlier versions expect.
package deprecated_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, dieInHandler)
	leaks.Verify(m)
}

var errDeclined = errors.New("card declined")

func succeed(*message.Message) error { return nil }

func decline(*message.Message) error { return errDeclined }

func newInbox(t *testing.T, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	return db.New(t, append(opts,
		fixture.Consumer("billing"),
		fixture.Source("orders"))...)
}

func newMessage(id string) *message.Message { return message.NewMessage(id, []byte("order "+id)) }

func keyOf(id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: id})
}

// deliver passes a message through the middleware twice, as when both the router and the handler have it.
func deliver(ib *inbox.Inbox, msg *message.Message, h message.NoPublishHandlerFunc) error {
	_, err := ib.Middleware(ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, h(msg) }))(msg)

	return err
}

func newBroker() *gochannel.GoChannel {
	return gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
}

// consume runs a handler of the topic "orders" under the middleware until the test ends.
func consume(t *testing.T, ib *inbox.Inbox, name string, sub message.Subscriber, h message.NoPublishHandlerFunc) {
	t.Helper()

	router := message.NewDefaultRouter(watermill.NopLogger{})

	router.AddConsumerHandler(name, "orders", sub, h).AddMiddleware(ib.Middleware)
	running.Run(t, router)
}
