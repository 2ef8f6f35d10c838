package stored_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A transaction that is open for long, as that of a report or a backup, keeps what was finished since in PostgreSQL's
// tables and indexes. Reported in PgQue 80, River 59, que 297.
func TestOldSnapshot(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "does not make the next messages of a key cost more than the ones before", func(
		t *testing.T, db *testdb.DB,
	) {
		const (
			keys, each = 3, 200
			messages   = keys * each

			// Looks read what was dispatched a moment before, too; all that was finished before would be 800 each.
			mostRead = 150 * messages
		)

		db.New(t)
		openSnapshot(t, db)

		before := entriesRead(t, db)
		pool := another(t, db)
		p := start(t, pool.New(t), byLetters, retryAtOnce, inbox.WithIngest(keys), inbox.WithMaxAttempts(2))

		var (
			handlers sync.WaitGroup
			handled  atomic.Int64
		)

		for range 8 {
			handlers.Go(func() {
				for msg := range p.messages {
					switch handled.Add(1) % 50 {
					case 0, 1: // comes again, or dies
						msg.Nack()
					default:
						msg.Ack()
					}
				}
			})
		}

		for i := range each {
			var ids []string
			for key := range keys {
				ids = append(ids, fmt.Sprintf("%c%d", 'a'+key, i))
			}

			p.deliver(t, orders, deliveries(ids...)...)
		}

		require.Eventually(t, "all is finished or dead", func() bool {
			return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")+" WHERE dead_at IS NULL") == 0
		})

		_, err := p.Requeue(t.Context(), keysOf(testdb.Dead(t, p))...)
		require.OK(t, err)
		require.Eventually(t, "all is finished", func() bool { return unfinished(t, db) < 5 }) // some die again
		p.close(t)
		handlers.Wait()
		require.OK(t, pool.Close())
		awaitCount(t, db, "n_tup_ins", messages)

		if read := entriesRead(t, db) - before; read > mostRead {
			t.Errorf("%d index entries were read for %d messages, more than %d", read, messages, mostRead)
		} else {
			t.Logf("%d index entries were read for %d messages", read, messages)
		}
	})
}

// openSnapshot begins a transaction that sees all tables as they are now, until the test ends.
func openSnapshot(t testing.TB, db *testdb.DB) {
	t.Helper()

	report, err := db.BeginTx(context.Background(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, report.Rollback()) })
	_, err = report.ExecContext(context.Background(), "SELECT 1")
	require.OK(t, err)
}

// entriesRead leaves out the tables, which the test reads.
func entriesRead(t testing.TB, db *testdb.DB) int {
	t.Helper()

	return db.Int(t, "SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = $1", db.Schema)
}
