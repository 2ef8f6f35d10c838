package failures_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// After a failure of a router's publisher from Inbox.Publisher, the returned messages are saved as that publisher's messages.
// Another process may still remember them as returned messages.
func TestReturnedOutputThatAnotherProcessHasSavedForItsPublisher(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetTiming(t, func(d *timing.Durations) { d.Forget = time.Hour })

	first, second, pub := newServiceOn(t, db), newServiceOn(t, db), failingFor("invoice e1", errNoBroker)
	first.wrapPublisher(t, pub)

	for s, ofRouter := range map[*service]message.Publisher{first: pub, second: second.wrapPublisher(t, pub)} {
		s.router.AddHandler(billing, orders, s.broker, invoices, ofRouter, s.Inbox.Middleware(s.returnInvoice))
		running.Run(t, s.router)
	}

	for _, s := range []*service{first, second} {
		msg := message.NewMessage("e1", nil)
		s.broker <- msg

		require.Await(t, "the nack", msg.Nacked())
	}

	fixture.DeletePublished(t, second.Inbox)
	pub.repaired.Store(true)
	first.broker.DeliverIDs(t, "e1")
	require.Equal(t, "published", pub.UUIDs(), []string{"invoice e1"})
}
