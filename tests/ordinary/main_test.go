// Package ordinary_test runs repository code on the pool and under the inbox, and requires the same result.
package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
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
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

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
	warning string // if set, the inbox cannot give the pool's result, and must log this once instead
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

func newInbox(t *testing.T, db *testdb.DB, opts ...inbox.Option) (*inbox.Inbox, fixture.Log) {
	t.Helper()

	log := fixture.NewLog()
	ib := db.New(t, append(opts, inbox.WithLogger(log), inbox.WithConsumer(func(msg *message.Message) string {
		return cmp.Or(msg.Metadata.Get("consumer"), "billing")
	}))...)
	t.Cleanup(func() { ib.DB().Close() })

	return ib, log
}

func TestPatterns(t *testing.T) {
	t.Parallel()

	for _, p := range patterns {
		testdb.ForEach(t, p.engines, p.name+" on the pool", func(t *testing.T, db *testdb.DB) {
			r := newRepository(t, db)
			deliverAll(t, p.handlerOn(r))
			require.Equal(t, "result", db.Int(t, r.sql(p.result)), p.want)
		})

		for mode, batching := range map[string]int{" under the inbox": 1, " in batches": events} {
			testdb.ForEach(t, p.engines, p.name+mode, func(t *testing.T, db *testdb.DB) { p.testUnderInbox(t, db, batching) })
		}
	}
}

func (p pattern) testUnderInbox(t *testing.T, db *testdb.DB, batching int) {
	t.Helper()

	r := newRepository(t, db)
	if batching > 1 {
		db.SetMaxOpenConns(3) // two transactions, so that the other events form batches
	}

	ib, log := newInbox(t, db, append([]inbox.Option{inbox.WithBatching(batching)}, p.options...)...)
	r.DB = ib.DB()
	deliverAll(t, ib.Middleware(p.handlerOn(r)))

	warnings := log.Errors()
	if p.warning != "" {
		require.Equal(t, "warnings", len(warnings), 1)
		require.ErrorNames(t, errors.New(warnings[0].Msg), p.warning)

		return
	}

	require.Equal(t, "result", db.Int(t, r.sql(p.result)), p.want)
	require.Equal(t, "warnings", fmt.Sprint(warnings), "[]")
}

func (p pattern) handlerOn(r *repository) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		return nil, p.handle(msg.Context(), r, int(msg.Payload[0]))
	}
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

	return errorOf(ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, fn(msg.Context()) })(msg))
}

func errorOf[T any](_ T, err error) error { return err }
