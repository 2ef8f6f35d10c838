package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const stormEvents = 300

// storms have no conflicts on a pool, but deadlock in most transactions if these keep their locks until the handler returns.
// Each names the engines with such deadlocks.
var storms = []pattern{
	{
		name:    "unrelated orders",
		engines: []testdb.Engine{testdb.MySQL},
		handle: func(ctx context.Context, r *repository, event int) error {
			const lookUp = "SELECT count(*) FROM {movements} WHERE account = $1"

			return cmp.Or(
				errorOf(r.number(ctx, r, lookUp, event)),
				r.transact(ctx, nil, func(tx *sql.Tx) error {
					return cmp.Or(
						r.exec(ctx, tx, "INSERT INTO {movements} VALUES ($1, 0)", event),
						r.exec(ctx, tx, "UPDATE {movements} SET amount = 1 WHERE account = $1", event))
				}),
				errorOf(r.number(ctx, r, lookUp, event)))
		},
		result: "SELECT sum(amount) FROM {movements}",
		want:   stormEvents,
	},
	{
		name:    "a child and its parent's counter",
		engines: []testdb.Engine{testdb.MySQL},
		handle: func(ctx context.Context, r *repository, event int) error {
			return cmp.Or(
				r.exec(ctx, r, "INSERT INTO {schema}.children VALUES ($1, 1)", event),
				r.exec(ctx, r, "UPDATE {accounts} SET version = version + 1 WHERE id = 1"))
		},
		result: "SELECT sum(version) FROM {accounts}",
		want:   stormEvents,
	},
	{
		name:    "two rows in opposite order",
		engines: testdb.Servers,
		handle: func(ctx context.Context, r *repository, event int) error {
			const update = "UPDATE {accounts} SET version = version + 1 WHERE id = $1"

			return cmp.Or(r.exec(ctx, r, update, 1+event%2), r.exec(ctx, r, update, 2-event%2))
		},
		result: "SELECT sum(version) FROM {accounts}",
		want:   2 * stormEvents,
	},
}

// stormLoad is a way to deliver the events of a storm.
type stormLoad struct{ inFlight, batching, connections int }

// deliver delivers each event once, and returns the number of handler calls and the errors of failed attempts.
func (l stormLoad) deliver(ctx context.Context, ib *inbox.Inbox, handle func(ctx context.Context, event int) error) (int, error) {
	var next, calls atomic.Int64

	handler := middleware.Recoverer(ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		calls.Add(1)

		event, err := strconv.Atoi(msg.UUID)

		return nil, cmp.Or(err, handle(msg.Context(), event))
	}))

	err := running.Concurrently(l.inFlight, func(int) (err error) {
		for event := next.Add(1); event <= stormEvents && err == nil; event = next.Add(1) {
			_, err = handler(message.NewMessageWithContext(ctx, strconv.FormatInt(event, 10), nil))
		}

		return err
	})

	return int(calls.Load()), err
}

func TestDeadlockStorms(t *testing.T) {
	t.Parallel()

	for _, p := range storms {
		if running.All() {
			p.engines = testdb.All
		}

		for name, load := range map[string]stormLoad{
			"":            {inFlight: events, batching: 1, connections: events + 1},
			" in batches": {inFlight: events, batching: events, connections: events / 2},
		} {
			testdb.ForEach(t, p.engines, p.name+name, func(t *testing.T, db *testdb.DB) { p.testStorm(t, db, load) })
		}
	}

	testdb.ForEach(t, storms[0].engines, "events that wait for a connection", func(t *testing.T, db *testdb.DB) {
		storms[0].testStorm(t, db, stormLoad{inFlight: stormEvents, batching: 1, connections: events / 2})
	})

	testdb.ForEach(t, storms[0].engines, "handlers that panic on errors", func(t *testing.T, db *testdb.DB) {
		p := storms[0]
		p.handle = func(ctx context.Context, r *repository, event int) error {
			if err := storms[0].handle(ctx, r, event); err != nil {
				panic(errStorage)
			}

			return nil
		}

		p.testStorm(t, db, stormLoad{inFlight: events, batching: 1, connections: events + 1})
	})
}

func (p pattern) testStorm(t *testing.T, db *testdb.DB, load stormLoad) {
	t.Helper()

	if db.Engine.Dialect == inbox.Postgres && !running.All() { // by default, each deadlock takes a second
		db = testdb.Reopen(t, db.Engine, db.DSN+"&deadlock_timeout=100ms", db.Schema)
	}

	r, ib, _ := newPatientRepository(t, db, inbox.WithBatching(load.batching))
	db.SetMaxOpenConns(load.connections)
	db.SetMaxIdleConns(load.connections)
	db.Exec(t, r.sql("INSERT INTO {accounts} (id, balance) VALUES (2, 100)"))

	parents := strings.TrimPrefix(db.Table("accounts"), `"main".`) // SQLite's foreign keys cannot name a schema
	db.Exec(t, r.sql("CREATE TABLE {schema}.children (id integer PRIMARY KEY, parent integer, FOREIGN KEY (parent) REFERENCES "+parents+" (id))"))

	calls, err := load.deliver(t.Context(), ib, func(ctx context.Context, event int) error { return p.handle(ctx, r, event) })
	require.OK(t, err)
	require.Equal(t, "result", db.Int(t, r.sql(p.result)), p.want)
	t.Logf("%s: %d handler calls for %d events", t.Name(), calls, stormEvents)

	if calls > 500 { // the goal is 360, and the rest is a margin for busy machines; a storm takes over 1,200
		t.Error("too many handler calls")
	}
}

// newPatientRepository is newJoinedRepository with a throttle whose waits do not end by themselves.
func newPatientRepository(t *testing.T, db *testdb.DB, opts ...inbox.Option) (*repository, *inbox.Inbox, fixture.Log) {
	t.Helper()
	db.SetDuration(t, "Throttle", time.Hour)

	return newJoinedRepository(t, db, opts...)
}

// afterDeadlocks returns a handler that has n deadlocks, and then calls fn. Three deadlocks throttle its consumer.
func afterDeadlocks(r *repository, n int, fn func(ctx context.Context) error) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		if n--; n >= 0 {
			return r.raise(ctx, "40P01", 1213)
		}

		return fn(ctx)
	}
}

func succeed(context.Context) error { return nil }

// meet delivers events whose handlers wait until all of them are running.
func meet(t *testing.T, ib *inbox.Inbox) error {
	t.Helper()

	var arrived atomic.Int64

	all := make(chan struct{})

	ctx, cancel := context.WithCancel(t.Context()) // a deadline would limit the throttle's wait
	defer time.AfterFunc(require.Patience, cancel).Stop()

	return running.Concurrently(events, func(event int) error {
		return fixture.Handle(ib, message.NewMessageWithContext(ctx, strconv.Itoa(event), nil), func(ctx context.Context) error {
			if arrived.Add(1) == events {
				close(all)
			}

			select {
			case <-all:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	})
}

func TestThrottledConsumer(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "finishes handlers that wait for each other", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Throttle", 50*time.Millisecond)

		r, ib, log := newJoinedRepository(t, db, inbox.WithBatching(1))
		require.OK(t, deliver(t, ib, "billing", afterDeadlocks(r, 3, succeed)))
		require.OK(t, meet(t, ib))
		log.RequireWarnings(t)
	})

	testdb.ForEach(t, testdb.Servers, "does not make a nested handler wait for its parent", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newPatientRepository(t, db)
		nested := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })

		require.OK(t, deliver(t, ib, "billing", afterDeadlocks(r, 3, func(context.Context) error {
			return errorOf(nested(message.NewMessage("without the context", nil)))
		})))
		require.OK(t, deliver(t, ib, "billing", afterDeadlocks(r, 3, func(ctx context.Context) error {
			return running.Concurrently(1, func(int) error {
				return errorOf(nested(message.NewMessageWithContext(context.WithoutCancel(ctx), "on another goroutine", nil)))
			})
		})))
	})

	testdb.ForEach(t, testdb.Servers, "warns once if conflicts persist, and is concurrent again after their end", func(t *testing.T, db *testdb.DB) {
		r, ib, log := newPatientRepository(t, db, inbox.WithBatching(1))

		require.Eventually(t, "the warning", func() bool {
			require.OK(t, deliver(t, ib, "billing", afterDeadlocks(r, 3, succeed)))

			return len(log.Errors()) > 0
		})

		for range 200 { // twice as many as the serial phase and the recovery take
			require.OK(t, deliver(t, ib, "billing", succeed))
		}

		require.OK(t, meet(t, ib))
		log.RequireOneWarning(t, "persistent-conflicts", "ib.DB()")
	})
}
