package partitions_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// killable is a connection pool that simulates the death of its process: all connections are lost. A new process does
// not know anything, so each attempt starts from the beginning.
type killable struct {
	*sql.DB
	connector *faultdriver.Connector
}

func newKillable(t *testing.T, db *testdb.DB) killable {
	t.Helper()

	pool, connector := faultdriver.Open(t, db)

	return killable{pool.DB, connector}
}

// eachDeath runs work once for each request that it sends to the database, or for some of them, and kills it right after
// that request. Then another process does the work. It returns the number of deaths.
func (k killable) eachDeath(t *testing.T, every int, prepare func(n int), work func() error) (deaths int) {
	t.Helper()

	for {
		prepare(deaths)
		k.connector.Arm(faultdriver.Fault{At: deaths*every + 1, Kind: faultdriver.DropAfter})

		err := work()
		killed := len(k.connector.Fired()) > 0

		k.connector.Arm()

		if !killed {
			require.OK(t, err)

			return deaths
		}

		require.OK(t, work())

		deaths++
	}
}

const childVariable = "INBOX_TEST_PARTITIONS_CHILD"

// keepPartitionsForEver is a process that creates and drops partitions until it is killed.
func keepPartitionsForEver(database process.Database) error {
	db, err := database.Open()
	if err != nil {
		return err
	}

	tables, err := store.ParseTables(db.Inbox())
	if err != nil {
		return err
	}

	for {
		fresh := store.New(db.DB, postgres.Engine{}, tables, store.Settings{Logger: watermill.NopLogger{}, Period: day})

		fmt.Println("begins")

		if err := upkeepOf(fresh, 30*day).KeepPartitions(context.Background()); err != nil {
			return err
		}
	}
}

// To the database, SIGKILL looks like a broken connection. [TestKilled] breaks the connection after every single
// statement, and so finds more. This test shows that a real SIGKILL does nothing else.
func TestSIGKILL(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "at any moment of the upkeep leaves every event on record once", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		load := startLoad(t, db, ib, db.NewUnmigrated(t, consumer))

		kill := func() {
			child := process.Start(t, childVariable, process.DatabaseOf(db))
			require.Equal(t, "the child", require.Await(t, "the child to work", child.Lines), "begins")

			until := load.count() + rand.N(20)
			require.Eventually(t, "events are handled", func() bool { return load.count() >= until })
			child.Kill(t)
		}

		for n := range 6 {
			mergeIntoDefault(t, db, hour(today().Add(day)))
			withExpired(t, db, n)
			kill()
		}

		require.OK(t, duty(t, db.DB, db, 30*day).KeepPartitions(context.Background())) // the next process finishes the work
		require.Equal(t, "outputs left", db.Count(t, "inbox_outputs"), 0)

		load.stopAndCheck(t)
	})
}

func TestKilled(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "between any two statements while partitions are made and dropped", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		pool := newKillable(t, db)
		load := startLoad(t, db, ib, db.NewUnmigrated(t, consumer))
		ahead := hour(today().Add(day))

		var old string

		deaths := pool.eachDeath(t, 1, func(n int) {
			mergeIntoDefault(t, db, ahead)

			old = withExpired(t, db, n)
		}, func() error { return duty(t, pool.DB, db, 30*day).KeepPartitions(context.Background()) })

		require.Equal(t, "rows of the expired partition", db.Int(t, "SELECT count(*) FROM pg_tables WHERE schemaname = $1 AND tablename = $2", db.Schema, old), 0)
		require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 0)
		require.Equal(t, "enough deaths", deaths > 30, true)
		load.stopAndCheck(t)
		t.Logf("%d deaths", deaths)
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "while a partition is made that has no events yet", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		want := names(t, ib)
		pool := newKillable(t, db)

		deaths := pool.eachDeath(t, 5, func(int) {
			require.Equal(t, "partitions", names(t, ib), want)
			dropFrom(t, db, today().Add(3*day))
		}, func() error { return duty(t, pool.DB, db, 0).KeepPartitions(context.Background()) })

		require.Equal(t, "enough deaths", deaths > 10, true)
		require.Equal(t, "partitions", names(t, ib), want)
		t.Logf("%d deaths", deaths)
	})
}

// mergeIntoDefault moves a partition's events into the default partition, as if the partition had never been created.
func mergeIntoDefault(t *testing.T, db *testdb.DB, end string) {
	t.Helper()

	partition := db.Table("inbox_p_" + end)
	if db.Int(t, "SELECT count(*) FROM pg_tables WHERE schemaname = $1 AND tablename = $2", db.Schema, "inbox_p_"+end) == 0 {
		return
	}

	tx, err := db.BeginTx(context.Background(), nil)
	require.OK(t, err)

	for _, statement := range []string{
		"LOCK TABLE " + db.Table("inbox"), "ALTER TABLE " + db.Table("inbox") + " DETACH PARTITION " + partition,
		// It is still there if the last process was killed right after it had attached the partition.
		"ALTER TABLE " + db.Table("inbox_p_default") + " DROP CONSTRAINT IF EXISTS partitions_being_made",
		"INSERT INTO " + db.Table("inbox") + " SELECT * FROM " + partition, "DROP TABLE " + partition,
	} {
		_, err := tx.Exec(statement)
		require.OK(t, err)
	}

	require.OK(t, tx.Commit())
}

// withExpired creates a partition that must be dropped, with events that have outputs, and returns its name.
func withExpired(t *testing.T, db *testdb.DB, n int) (name string) {
	t.Helper()

	r := storeOf(t, db.DB, db).Tables.RangeOf(time.Unix(0, 0).Add(time.Duration(n+100)*day), time.Unix(0, 0).Add(time.Duration(n+101)*day))
	db.Exec(t, fmt.Sprintf("CREATE TABLE %s PARTITION OF %s FOR VALUES FROM ('%s') TO ('%s')", db.Table(r.Name), db.Table("inbox"), r.From, r.To))
	key := r.From
	key[15] = 1
	db.Exec(t, fmt.Sprintf("INSERT INTO %s (key, processed_at, consumer, source, event_id, event_type) VALUES ('%s', '2001-01-01', '', '', '', '')",
		db.Table("inbox"), key))
	db.Exec(t, fmt.Sprintf("INSERT INTO %s (key, messages) VALUES ('%s', '')", db.Table("inbox_outputs"), key))

	return r.Name
}
