// Package pipelined_test tests what is particular to pgxinbox.Pipelined. `.ci/run drivers:pipelined` runs the other suites on it.
package pipelined_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"math"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

// service charges in its own transaction, and publishes an invoice.
type service struct {
	*fixture.Service

	direct *testdb.DB // another pool, for the test's own statements
	line   *wire.Wire
	broker fixture.Invoicing
	events message.Publisher
}

// opener returns a pool for a configuration that leads through the service's wire.
type opener func(t *testing.T, config *pgx.ConnConfig) *sql.DB

func openPipelined(t *testing.T, config *pgx.ConnConfig) *sql.DB {
	pool, err := pgxinbox.Open(stdlib.RegisterConnConfig(config))
	require.OK(t, err)

	return pool
}

func newService(t *testing.T, open opener, opts ...inbox.Option) *service {
	t.Helper()

	direct := testdb.OpenWithEffects(t, testdb.PGX)
	db, line := direct.ThroughWire(t)

	config, err := pgx.ParseConfig(db.DSN)
	require.OK(t, err)

	db.DB = open(t, config)
	t.Cleanup(func() { require.OK(t, db.Close()) })

	for _, background := range []string{"Forget", "Poll"} {
		db.SetDuration(t, background, time.Hour)
	}

	s := &service{Service: fixture.New(t, db, append(opts, fixture.Consumer("billing"))...), direct: direct, line: line}
	s.events, err = s.Inbox.Publisher("events", &s.broker)
	require.OK(t, err)

	return s
}

func (s *service) charge(ctx context.Context) error {
	event, _ := inbox.EventFromContext(ctx)

	tx, err := s.Inbox.DB().BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	if err := s.WriteEffect(ctx, tx, event.ID); err != nil {
		return errors.Join(err, tx.Rollback())
	}

	return errors.Join(tx.Commit(), s.events.Publish("invoices", message.NewMessageWithContext(ctx, "invoice of "+event.ID, nil)))
}

// stored returns the numbers of an event's records, effects and rows of outputs.
func (s *service) stored(t *testing.T, id string) [3]int {
	t.Helper()

	return [3]int{
		s.direct.Int(t, "SELECT count(*) FROM "+s.Table("inbox")+" WHERE event_id = $1", id),
		s.direct.Effects(t)[id],
		s.direct.Int(t, "SELECT count(*) FROM "+s.Table("inbox_outputs")+" WHERE position($1::bytea IN messages) > 0", []byte("of "+id)),
	}
}

var nothing, everything = [3]int{}, [3]int{1, 1, 1}

// roundTrips returns the fewest round trips of several new events. The first events prepare statements.
func (s *service) roundTrips(deliver func(id string)) int {
	least := int64(math.MaxInt64)

	for range 6 {
		before := s.line.RoundTrips.Load()
		deliver(watermill.NewUUID())
		least = min(least, s.line.RoundTrips.Load()-before)
	}

	return int(least)
}

// requireWorks handles a failure, a success and a duplicate, and counts the round trips of further events.
func (s *service) requireWorks(t *testing.T, roundTrips int) {
	t.Helper()

	require.Equal(t, "round trips", s.roundTrips(func(id string) { require.OK(t, s.Handle(id, s.charge)) }), roundTrips)

	id := watermill.NewUUID()
	require.ErrorIs(t, s.Handle(id, func(ctx context.Context) error { return errors.Join(s.charge(ctx), io.ErrNoProgress) }), io.ErrNoProgress)
	require.Equal(t, "after a failure", s.stored(t, id), nothing)

	require.OK(t, running.Concurrently(3, func(int) error { return s.Handle(id, s.charge) }))
	require.Equal(t, "after three deliveries", s.stored(t, id), everything)
	s.Log.RequireWarnings(t)
}
