// Package ordinary_test runs services that are correct on plain Watermill without and with the README's diff, and requires the same
// outcome. It uses only the public API, so `make test_released` can run it on a release. To add a service, see [comparison].
package ordinary_test

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(counterVariable, runCounter)
	leaks.Verify(m)
}

// events is how many events a pattern handles at once.
const events = 16

// pattern is a piece of a service that is correct on a plain pool.
type pattern struct {
	name    string
	engines []testdb.Engine
	options []inbox.Option
	handle  func(ctx context.Context, r *repository, event int) error
	result  string // a query for one number
	want    int

	serializesWithCheck bool // MariaDB's innodb_snapshot_isolation can move the handler to SERIALIZABLE
}

// repository has the tables accounts, with account 1 and a balance of 100, and movements. Its statements name them in braces.
type repository struct {
	*sql.DB

	tables *testdb.DB
}

func (r *repository) sql(query string) string {
	return r.tables.Bind(strings.NewReplacer(
		"{accounts}", r.tables.Table("accounts"), "{movements}", r.tables.Table("movements"), "{schema}", r.tables.Schema,
	).Replace(query))
}

type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func (r *repository) exec(ctx context.Context, q querier, query string, args ...any) error {
	_, err := q.ExecContext(ctx, r.sql(query), args...)

	return err
}

func (r *repository) number(ctx context.Context, q querier, query string, args ...any) (n int, err error) {
	err = q.QueryRowContext(ctx, r.sql(query), args...).Scan(&n)

	return n, err
}

func (r *repository) transact(ctx context.Context, opts *sql.TxOptions, fn func(tx *sql.Tx) error) error {
	tx, err := r.BeginTx(ctx, opts)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // as repositories do

	if err := fn(tx); err != nil {
		return err
	}

	return tx.Commit()
}

func (r *repository) onConn(ctx context.Context, fn func(conn *sql.Conn) error) error {
	conn, err := r.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	return fn(conn)
}

func (r *repository) isMySQL() bool { return r.tables.Engine == testdb.MySQL }

func newRepository(t *testing.T, db *testdb.DB) *repository {
	t.Helper()

	r := &repository{DB: db.DB, tables: db}
	for _, statement := range []string{
		"CREATE TABLE {accounts} (id integer PRIMARY KEY, balance integer NOT NULL, version integer NOT NULL DEFAULT 0)",
		"CREATE TABLE {movements} (account integer NOT NULL, amount integer NOT NULL)",
		"CREATE INDEX by_account ON " + strings.TrimPrefix(db.Table("movements"), `"main".`) + " (account)",
		"INSERT INTO {accounts} (id, balance) VALUES (1, 100)",
	} {
		db.Exec(t, r.sql(statement))
	}

	db.SetMaxOpenConns(events + 1)

	return r
}

func TestPatterns(t *testing.T) {
	t.Parallel()

	for _, p := range patterns {
		compare(t, comparison{
			name: p.name, engines: p.engines, options: p.options, run: p.run,
			rows: p.result, want: outcome{Rows: []string{strconv.Itoa(p.want)}},
		})
	}
}

func (p pattern) run(t *testing.T, s *service) {
	t.Helper()

	// Without a backoff, deadlocks on the pool can recur for ever.
	s.retry.MaxRetries, s.retry.Multiplier, s.retry.RandomizationFactor, s.retry.MaxInterval = 20, 2, 1, time.Second/2

	if p.serializesWithCheck && s.pool.tables.HasSnapshotCheck(t) {
		s.options = append(s.options, inbox.WithoutWarnings("serializable-handler"))
	}

	if s.mode == batching {
		s.pool.SetMaxOpenConns(3) // two transactions, so that the other events form batches
	}

	s.start(t, func(ctx context.Context, in *instance, event int) error { return p.handle(ctx, in.repo, event) }).deliver(t, events, events)
}

// deliverAll delivers the events at once, and each again after an error, as a broker does.
func deliverAll(t *testing.T, handler message.HandlerFunc) {
	t.Helper()

	const deliveries = 20

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	require.OK(t, running.Concurrently(events, func(event int) (err error) {
		for delivery := range deliveries {
			if _, err = handler(message.NewMessageWithContext(ctx, strconv.Itoa(event), []byte{byte(event)})); err == nil {
				break
			}

			time.Sleep(rand.N(time.Millisecond << min(delivery, 10))) // without a backoff, deadlocks on the pool can recur for ever
		}

		return err
	}))
}

// deliver delivers one event to fn.
func deliver(t *testing.T, ib *inbox.Inbox, consumer string, fn func(ctx context.Context) error) error {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), nil)
	msg.Metadata.Set("consumer", consumer)

	return fixture.Handle(ib, msg, fn)
}

func errorOf[T any](_ T, err error) error { return err }
