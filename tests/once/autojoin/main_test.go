// Package autojoin_test tests inbox.WithAutoJoin with handlers that drop their context. The model test in storing/combinations
// covers the option in the other modes, and _examples/datalayers with each data layer.
package autojoin_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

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

var errFailed = errors.New("failed on purpose")

// service has the option and a publisher.
type service struct {
	*fixture.Service

	joined *sql.DB
	events message.Publisher

	broker running.Recorder
}

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	log := fixture.NewLog()
	ib := db.New(t, append([]inbox.Option{inbox.WithAutoJoin(), fixture.Consumer("billing"), inbox.WithLogger(log)}, opts...)...)
	s := &service{Service: &fixture.Service{DB: db, Inbox: ib, Log: log}, joined: ib.DB()}
	t.Cleanup(func() { require.OK(t, s.joined.Close()) })

	s.events = s.newPublisher(t, "events", &s.broker)

	return s
}

func on(t *testing.T, engines []testdb.Engine, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	testdb.ForEach(t, engines, sentence, func(t *testing.T, db *testdb.DB) { test(t, newService(t, db)) })
}

func (s *service) newPublisher(t *testing.T, name string, broker message.Publisher) message.Publisher {
	t.Helper()

	publisher := fixture.NewPublisher(t, s.Inbox, name, broker)
	t.Cleanup(func() { require.OK(t, publisher.Close()) })

	return publisher
}

// write and send have no context.
func (s *service) write(effect string) error { return errorOf(s.joined.Exec(s.InsertEffect(), effect)) }

func (s *service) send(id string) error {
	return s.events.Publish("invoices", message.NewMessage(id, nil))
}

func (s *service) writeAndSend(name string) error { return errors.Join(s.write(name), s.send(name)) }

func (s *service) handle(fn func(ctx context.Context) error) error {
	return s.Handle(watermill.NewUUID(), fn)
}

// fail delivers an event to a handler that fails after fn.
func (s *service) fail(t *testing.T, fn func(ctx context.Context) error) {
	t.Helper()

	var err error

	require.ErrorIs(t, s.handle(func(ctx context.Context) error {
		err = fn(ctx)

		return errFailed
	}), errFailed)
	require.OK(t, err)
}

// requireOnly requires that exactly these names were written and sent, in this order.
func (s *service) requireOnly(t *testing.T, names ...string) {
	t.Helper()
	s.RequireOnce(t, names...)
	require.Equal(t, "published", s.broker.UUIDs(), names)
}

func errorOf[T any](_ T, err error) error { return err }

// recovering calls fn, and turns its panic into an error.
func recovering(fn func() error) (err error) {
	defer func() {
		if recover() != nil {
			err = errFailed
		}
	}()

	return fn()
}
