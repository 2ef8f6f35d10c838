package onfailure_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These tests cover the warnings about what AddHandler changes for a handler that ran under the middleware alone.

func (s *shop) warningsNamed(name string) (n int) {
	for _, entry := range s.log.Errors() {
		if entry.Fields["warning"] == name {
			n++
		}
	}

	return n
}

func TestAPauseWithoutAKey(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts     []inbox.SubscriberOption
		warnings int
	}{
		"causes one warning":         {nil, 1},
		"is quiet with WithoutOrder": {[]inbox.SubscriberOption{inbox.WithoutOrder()}, 0},
		"is quiet with a key":        {holdByLetter, 0},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db)
			require.OK(t, db.New(t).Pause(t.Context(), billing))

			s.run(t, s.addHandler(test.opts...)).DeliverIDs(t, "a1", "a2")
			require.Equal(t, "calls", s.callsOf(""), "")
			require.Equal(t, "warnings", s.warningsNamed("pause-without-order"), test.warnings)
		})
	}
}

func TestARetryBesideANewMessage(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts     []inbox.SubscriberOption
		warnings int
	}{
		"causes one warning":         {nil, 1},
		"is quiet with a key":        {holdByLetter, 0},
		"is quiet with WithoutOrder": {[]inbox.SubscriberOption{inbox.WithoutOrder()}, 0},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db, "a1")
			retrying, release := make(chan struct{}), make(chan struct{})

			// SQLite runs one transaction at a time, so the calls overlap in a middleware.
			holdRetry := func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					if msg.UUID == "a1" && strings.Contains(s.callsOf("a"), "a1") {
						close(retrying)
						<-release
					}

					return h(msg)
				}
			}

			p := s.run(t, func(p shopProcess, r *message.Router) error {
				r.AddMiddleware(holdRetry)

				return s.addHandler(test.opts...)(p, r)
			})

			defer close(release)

			for _, id := range append(running.Numbered("b%d", 10), "a1") {
				p.DeliverIDs(t, id)
			}

			require.Equal(t, "warnings before the retry", s.warningsNamed("concurrent-calls"), 0)

			s.breakOnly()
			require.Eventually(t, "a1 is requeued", func() bool {
				n, err := p.inbox.Requeue(t.Context(), inbox.KeyOf(inbox.Event{Consumer: billing, Source: orders, ID: "a1"}))
				require.OK(t, err)

				return n == 1
			})
			require.Await(t, "the retry", retrying)

			// The subscription counts the retry in another goroutine, which may start only after a new message has ended.
			delivered := 0

			require.Eventually(t, "the warnings", func() bool {
				delivered++
				p.DeliverIDs(t, "c"+strconv.Itoa(delivered))

				return s.warningsNamed("concurrent-calls") == test.warnings
			})
		})
	}
}

func TestAnOrderingKeyWithoutStoreOnFailure(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.Open(t, testdb.SQLite))
	ib := s.New(t, inbox.WithLogger(s.log))

	_, err := ib.Subscriber("stored on purpose", running.NewBroker(), byLetter)
	require.OK(t, err)

	_, _, err = ib.WrapHandler("direct", running.NewBroker(), message.PassthroughHandler, holdByLetter...)
	require.OK(t, err)
	require.Equal(t, "warnings without the mistake", s.warningsNamed("ordering-key-stores-all"), 0)

	_, _, err = ib.WrapHandler(billing, running.NewBroker(), message.PassthroughHandler, byLetter)
	require.OK(t, err)
	require.Equal(t, "warnings", s.warningsNamed("ordering-key-stores-all"), 1)
}
