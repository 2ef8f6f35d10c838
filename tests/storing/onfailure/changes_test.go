package onfailure_test

import (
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

			s.newProcess(t).serve(t, s.handle, test.opts...).DeliverIDs(t, "a1", "a2")
			require.Equal(t, "calls", s.callsOf(""), "")
			require.Equal(t, "warnings", s.warningsNamed("pause-without-order"), test.warnings)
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
