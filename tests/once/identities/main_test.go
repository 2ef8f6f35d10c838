// Package identities_test tests that events keep one effect across producers' formats, imports and changes of identity.
package identities_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var engines = []testdb.Engine{testdb.PGX, testdb.SQLite, testdb.MySQL}

// service is an inbox whose handler writes the metadata "effect", or else the event's id.
type service struct{ *fixture.Service }

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	return &service{fixture.New(t, db, append(slices.Clip(opts), fixture.StoringFirst)...)}
}

var withTime = inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return time.Unix(1_700_000_000, 0), true })

func (s *service) write(msg *message.Message) error {
	effect, ok := msg.Metadata["effect"]
	if !ok {
		ev, _ := inbox.EventFromContext(msg.Context())
		effect = ev.ID
	}

	return s.Write(msg.Context(), effect)
}

// handle delivers a message without a router. The handler returns one new message.
func (s *service) handle(msg *message.Message) ([]*message.Message, error) {
	return s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage(watermill.NewUUID(), nil)}, s.write(msg)
	})(msg)
}

func (s *service) deliver(t *testing.T, msg *message.Message) []*message.Message {
	t.Helper()

	outputs, err := s.handle(msg)
	require.OK(t, err)

	return outputs
}

// start runs a handler in a router.
func (s *service) start(t *testing.T, name, topic string, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) running.Broker {
	t.Helper()

	broker, router := running.NewBroker(), message.NewDefaultRouter(nil)
	_, err := s.Inbox.AddConsumerHandler(router, name, topic, broker, h, opts...)
	require.OK(t, err)
	running.Run(t, router)

	return broker
}

// awaitWarning waits for a warning with these words, which must be the only warning.
func (s *service) awaitWarning(t *testing.T, words ...string) {
	t.Helper()
	require.Eventually(t, "a warning", func() bool { return len(s.Log.Errors()) > 0 })
	s.Log.RequireOneWarning(t, words...)
}

func newMessage(uuid, body string, headers ...string) *message.Message {
	msg := message.NewMessage(uuid, []byte(body))
	for i := 0; i < len(headers); i += 2 {
		msg.Metadata.Set(headers[i], headers[i+1])
	}

	return msg
}
