// Package returns_test tests messages that come back or go on with the handled message's id or metadata, and messages
// that no broker would deliver again.
package returns_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var errNoTopic = errors.New("the topic is missing")

// service is a router with the inbox's plugin. The test delivers each message itself.
type service struct {
	*fixture.Service

	router *message.Router
	orders running.Broker
	broker *running.Sink
	events message.Publisher // of the inbox, in front of broker
}

func newService(t *testing.T) *service {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetTiming(t, func(d *timing.Durations) {
		d.Resend = 100 * time.Millisecond
		d.Grace = 100 * time.Millisecond
	})

	s := &service{Service: fixture.New(t, db), router: running.NewRouter(t), orders: running.NewBroker(), broker: new(running.Sink)}
	s.router.AddPlugin(s.Inbox.Plugin)

	var err error

	s.events, err = s.Inbox.Publisher("events", s.broker)
	require.OK(t, err)

	return s
}

// deliver sends a copy of msg, and reports whether it was acked.
func deliver(t *testing.T, to running.Broker, msg *message.Message) bool {
	t.Helper()

	msg = msg.Copy()
	to <- msg

	return running.AwaitAnswer(t, msg)
}

// awaitPublished returns the message with the number n, which counts from 1.
func awaitPublished(t *testing.T, topics *running.Sink, n int) *message.Message {
	t.Helper()
	require.Eventually(t, "a published message", func() bool { return len(topics.Messages()) >= n })

	return topics.Messages()[n-1]
}
