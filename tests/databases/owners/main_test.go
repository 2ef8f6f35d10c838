// Package owners_test tests that services with different schemas cannot share a consumer in PostgreSQL's default
// table, and that a service whose search_path has changed still starts. Each test has a database of its own.
package owners_test

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	// Watermill leaves this goroutine behind whenever a router fails to start a handler.
	leaks.Verify(m, goleak.IgnoreAnyFunction(
		"github.com/ThreeDotsLabs/watermill/message.(*Router).watchAllHandlersStopped.func1"))
}

// withTenants runs a test on a database with the default inbox, and with a table of orders in the schemas a and b.
func withTenants(t *testing.T, sentence string, test testdb.Test) {
	t.Helper()

	testdb.ForEach(t, testdb.Postgres, sentence, func(t *testing.T, shared *testdb.DB) {
		db := shared.OpenApart(t)
		db.Exec(t, "CREATE SCHEMA a; CREATE TABLE a.orders (id text); CREATE SCHEMA b; CREATE TABLE b.orders (id text)")
		db.New(t, inbox.WithTable("public.inbox"))

		test(t, db)
	})
}

// service has a handler "billing", which writes to the table of orders that its search_path finds.
type service struct {
	t      *testing.T
	db     *testdb.DB
	ib     *inbox.Inbox
	log    fixture.Log
	router *message.Router
	broker running.Broker
}

// newService returns a service with its own pool. An empty path leaves the server's default.
func newService(t *testing.T, db *testdb.DB, path string, opts ...inbox.Option) *service {
	t.Helper()

	dsn := db.DSN
	if path != "" {
		dsn += "&search_path=" + url.QueryEscape(path)
	}

	s := &service{t: t, log: fixture.NewLog(), router: running.NewRouter(t), broker: running.NewBroker()}
	s.db = testdb.Reopen(t, db.Engine, dsn, db.Schema)
	s.db.SetTiming(t, func(d *timing.Durations) {
		d.Settle = 10 * time.Millisecond
		d.Resend = 100 * time.Millisecond
	})

	var err error

	s.ib, err = inbox.New(s.db.DB, inbox.Postgres, append(opts, inbox.WithLogger(s.log))...)
	require.OK(t, err)

	return s
}

func bill(msg *message.Message) error {
	tx, _ := inbox.TxFromContext(msg.Context())
	_, err := tx.ExecContext(msg.Context(), "INSERT INTO orders VALUES ($1)", msg.UUID)

	return err
}

// wired adds the plugin, and the handler under the middleware.
func (s *service) wired() *service {
	s.router.AddPlugin(s.ib.Plugin)

	return s.withoutPlugin()
}

func (s *service) withoutPlugin() *service {
	s.router.AddConsumerHandler("billing", "orders", s.broker, bill).AddMiddleware(s.ib.Middleware)

	return s
}

// serve starts the service, lets it handle events, and stops it.
func (s *service) serve(ids ...string) {
	s.t.Helper()

	stop := running.Run(s.t, s.router)
	s.broker.DeliverIDs(s.t, ids...)
	stop()
	require.Equal(s.t, "refusals", len(s.log.Warnings("shared-table")), 0)
}

// start returns the error of the router's start, or nil once the router runs.
func (s *service) start() error {
	ctx, cancel := context.WithCancel(context.Background())
	ended := running.Go(func() error { return s.router.Run(ctx) })

	select {
	case err := <-ended:
		cancel()

		return err
	case <-s.router.Running():
		s.t.Cleanup(func() {
			cancel()
			require.OK(s.t, require.Await(s.t, "the router's end", ended))
		})

		return nil
	}
}

func (s *service) requireRefusal(err error) {
	s.t.Helper()
	require.ErrorNames(s.t, err, `consumer "billing"`, "WithTable", "(shared-table)")
	require.ErrorIs(s.t, err, inbox.ErrRefused)

	logged := s.log.Warnings("shared-table")
	require.Equal(s.t, "logged refusals", len(logged), 1)
	require.Equal(s.t, "the line's name", logged[0].Fields["warning"], any("shared-table"))
}

// requireNack delivers a message, which the service must refuse.
func (s *service) requireNack(id string) {
	s.t.Helper()

	msg := message.NewMessage(id, nil)
	s.broker <- msg

	require.Await(s.t, "the nack", msg.Nacked())
	require.Equal(s.t, "logged refusals", len(s.log.Warnings("shared-table")), 1)
}

func requireOrders(t *testing.T, db *testdb.DB, schema string, want ...string) {
	t.Helper()
	require.Equal(t, "orders in "+schema, db.Lines(t, "SELECT id FROM "+schema+".orders ORDER BY id"), want)
}

// recordWithoutOwner replaces the record of the consumer as the last release does, which knows no owners.
func recordWithoutOwner(t *testing.T, db *testdb.DB, schema string) {
	t.Helper()
	db.Exec(t, `UPDATE public.inbox_upkeep SET last_error = ((last_error::jsonb - 'owner' - 'dead_letter_retention')
		|| jsonb_build_object('schema', $1::text, 'recorded', 1))::text WHERE duty = 'consumer billing'`, schema)
}

// renameOwner makes the consumer's owner another program than the test.
func renameOwner(t *testing.T, db *testdb.DB) {
	t.Helper()
	db.Exec(t, `UPDATE public.inbox_upkeep SET last_error = jsonb_set(last_error::jsonb, '{owner,program}', '"mailer"')::text
		WHERE duty = 'consumer billing'`)
}
