// Package partitions_test tests that an event is recorded once, whatever happens to the partitions of its table: they
// are created early or late, dropped, or the table is moved into or out of partitions. One process does this, or
// several, or one that is killed between any two of its statements.
package partitions_test

import (
	"context"
	"database/sql"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/ops/registry"
	"github.com/watermill-inbox/inbox/internal/ops/upkeep"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, keepPartitionsForEver)
	leaks.Verify(m)
}

const day = 24 * time.Hour

// forOneDriver runs fn on a new database. Both PostgreSQL drivers send the same SQL, so some tests use lib/pq and some pgx.
// With .ci/run scenarios:exhaustive each uses both.
func forOneDriver(t *testing.T, sentence string, fn func(t *testing.T, db *testdb.DB)) {
	t.Helper()

	drivers := slices.Clone(testdb.Postgres)
	if len(sentence)%2 == 1 {
		slices.Reverse(drivers)
	}

	testdb.ForEach(t, running.Some(drivers...), sentence, withSmallPool(fn))
}

// withSmallPool limits the test's connections, because many tests share the server.
func withSmallPool(test func(t *testing.T, db *testdb.DB)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(8)
		test(t, db)
	}
}

// partitioned is an option of daily partitions, and consumer one that needs no router.
var (
	partitioned = inbox.WithPartitioning(day)
	consumer    = fixture.Consumer("billing")
)

// eventAt returns an id that contains a time.
func eventAt(t time.Time) string {
	id, _ := uuid.NewV7()

	var stamp [8]byte
	binary.BigEndian.PutUint64(stamp[:], uint64(t.UnixMilli()))
	copy(id[:6], stamp[2:])

	return id.String()
}

// deliver delivers an event to a handler with one INSERT.
func deliver(ib *inbox.Inbox, db *testdb.DB, id string) error {
	return fixture.Handle(ib, message.NewMessage(id, nil), func(ctx context.Context) error { return db.WriteEffectInTx(ctx, id) })
}

// deliverAll delivers each event.
func deliverAll(t *testing.T, ib *inbox.Inbox, db *testdb.DB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		require.OK(t, deliver(ib, db, id))
	}
}

// duty returns the upkeep of daily partitions, which uses this pool.
func duty(t *testing.T, pool *sql.DB, db *testdb.DB, retention time.Duration) *upkeep.Upkeep {
	t.Helper()

	return upkeepOf(storeOf(t, pool, db), retention)
}

func upkeepOf(db *store.DB, retention time.Duration) *upkeep.Upkeep {
	ignore := func(context.Context, int64) {}

	idle := func(context.Context) {}

	return &upkeep.Upkeep{
		DB: db, Logger: watermill.NopLogger{}, Retention: retention, Purged: ignore, Archived: ignore, Beside: idle, Leading: idle,
		Registry: registry.New(db, registry.Settings{Retention: retention, DeadLetterRetention: new(time.Duration)}),
	}
}

// makePartition makes the partition of a day in the past, as the upkeep did back then.
func makePartition(t *testing.T, db *testdb.DB, at time.Time) {
	t.Helper()

	s := storeOf(t, db.DB, db)
	run := func(ctx context.Context, _ store.Limits, fn func(tx *store.Tx) error) error { return s.Write(ctx, fn) }
	require.OK(t, postgres.Engine{}.MakePartitions(context.Background(), run, []store.Range{s.Tables.RangeOf(at, at.Add(day))}))
}

func storeOf(t *testing.T, pool *sql.DB, db *testdb.DB) *store.DB {
	t.Helper()

	tables, err := store.ParseTables(db.Inbox())
	require.OK(t, err)

	return store.New(pool, postgres.Engine{}, tables, store.Settings{Logger: watermill.NopLogger{}, Period: day})
}

// in returns the number of rows in a partition of the ledger, given the end of its name.
func in(t *testing.T, db *testdb.DB, end string) int {
	t.Helper()

	return db.Int(t, "SELECT count(*) FROM ONLY "+db.Table("inbox_p_"+end))
}

func hour(t time.Time) string { return t.UTC().Format("2006010215") }

// today returns the start of the current period.
func today() time.Time { return store.StartOfPeriod(time.Now(), day) }

func names(t *testing.T, ib *inbox.Inbox) (names []string) {
	t.Helper()

	partitions, err := ib.Partitions(context.Background())
	require.OK(t, err)

	for _, p := range partitions {
		names = append(names, p.Name)
	}

	return names
}

// age makes the events of a partition look as if they had been processed earlier.
func age(t *testing.T, db *testdb.DB, end string, d time.Duration) {
	t.Helper()
	db.Exec(t, fmt.Sprintf("UPDATE %s SET processed_at = now() - interval '%d s' WHERE processed_at IS NOT NULL",
		db.Table("inbox_p_"+end), int(d.Seconds())))
}
