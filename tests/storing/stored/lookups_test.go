package stored_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// PostgreSQL plans with statistics about a table. For a queue, these are out of date most of the time.
func TestLookups(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	engines := []testdb.Engine{testdb.PQ, testdb.PGX}

	testdb.ForEach(t, engines, "only read what they look for, even if PostgreSQL believes that the tables are empty", func(t *testing.T, db *testdb.DB) {
		const messages = 60

		// Each renewal would leave a row version that all later statements read, so a slow machine would read more.
		requireFewReads(t, db, messages, time.Hour, func(p *process, pool *testdb.DB) {
			for n := range messages {
				msg := p.next(t)
				if n%5 == 0 {
					msg.Nack() // it is tried again

					continue
				}

				writeAndAck(t, pool, msg)
			}
		})
	})

	testdb.ForEach(t, engines, "of a renewal only read the leased messages", func(t *testing.T, db *testdb.DB) {
		requireFewReads(t, db, 2, 5*time.Second, func(p *process, _ *testdb.DB) {
			first, second := p.next(t), p.next(t)

			leaseEnd := func() int {
				return db.Int(t, "SELECT (extract(epoch FROM max(due_at)) * 1000)::bigint FROM "+db.Table("inbox_payloads"))
			}

			granted := leaseEnd()
			require.Eventually(t, "a lease is renewed", func() bool { return leaseEnd() > granted })

			first.Nack()
			second.Nack()
		})
	})
}

// requireFewReads stores messages, half of them with an ordering key, among deleted rows that a snapshot keeps alive.
func requireFewReads(t *testing.T, db *testdb.DB, messages int, lease time.Duration, handle func(p *process, pool *testdb.DB)) {
	t.Helper()

	const (
		bloat    = 20_000
		mostRead = 12_000 // rows and index entries; reading a whole index once would be more
	)

	db.New(t)

	openSnapshot(t, db)

	// PostgreSQL publishes what a connection has read when the connection ends, or earlier.
	past := another(t, db)
	past.Exec(t, "INSERT INTO "+db.Inbox()+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, 'other', '', i, '' FROM generate_series(1, $1::int) AS i`, bloat)
	past.Exec(t, "INSERT INTO "+db.Table("inbox_payloads")+` (key, queue, ordering_key, attempts, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, i, 0, '' FROM generate_series(1, $1::int) AS i`, bloat)

	for _, table := range []string{"inbox", "inbox_payloads"} {
		past.Exec(t, "DELETE FROM "+db.Table(table))
		past.Exec(t, "ANALYZE "+db.Table(table))
	}

	require.OK(t, past.Close())
	awaitCount(t, db, "n_tup_del", bloat)

	before := readFrom(t, db)
	pool := another(t, db)

	p := start(t, pool.New(t), byLetters, retryAtOnce, inbox.WithLease(lease), inbox.WithIngest(messages))
	p.deliver(t, orders, deliveries(append(numbered("e", messages/2), numbered("", messages/2)...)...)...)

	handle(p, pool)

	p.close(t)
	require.OK(t, pool.Close())
	awaitCount(t, db, "n_tup_ins", bloat+messages)

	if read := readFrom(t, db) - before; read > mostRead {
		t.Errorf("%d rows and index entries were read for %d messages, more than %d", read, messages, mostRead)
	}
}

func awaitCount(t testing.TB, db *testdb.DB, count string, atLeast int) {
	t.Helper()
	require.Eventually(t, fmt.Sprintf("%s is %d", count, atLeast), func() bool {
		return db.Int(t, "SELECT "+count+" FROM pg_stat_user_tables WHERE relid = $1::regclass", db.Table("inbox_payloads")) >= atLeast
	})
}

func readFrom(t testing.TB, db *testdb.DB) int {
	t.Helper()

	return db.Int(t, `SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = $1)
		+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = $1)`, db.Schema)
}

// PostgreSQL keeps a plan until it notices a change, which may be long after the table has grown.
func TestSharedLookups(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "of a batch only read what they look for, even if their plans were made for empty tables", func(
		t *testing.T, db *testdb.DB,
	) {
		const (
			messages = 64
			others   = 20_000
			mostRead = 200 * messages
		)

		pool := another(t, db)
		pool.SetMaxOpenConns(2) // so that each connection gets to keep its plans
		ib := pool.New(t, inbox.WithBatching(messages))
		ledger := db.Table("inbox")
		db.Exec(t, "ALTER TABLE "+ledger+" SET (autovacuum_enabled = false)")

		p := start(t, ib, retryAtOnce, inbox.WithConcurrency(messages), inbox.WithIngest(messages))
		handle := func(round string) {
			p.deliver(t, orders, deliveries(numbered(round, messages)...)...)

			var calls sync.WaitGroup
			for range messages {
				msg := p.next(t)

				calls.Go(func() {
					writeAndAck(t, pool, msg)
				})
			}

			calls.Wait()
		}

		for i := range 10 { // PostgreSQL keeps a plan from the sixth time on
			handle(fmt.Sprint("before", i, "-"))
		}

		db.Exec(t, "INSERT INTO "+ledger+` (key, consumer, source, event_id, event_type)
			SELECT md5(i::text)::uuid, 'other', '', i, '' FROM generate_series(1, $1::int) AS i`, others)

		before := readFrom(t, db)

		handle("after")
		p.close(t)
		require.OK(t, pool.Close())
		awaitCount(t, db, "n_tup_ins", 11*messages)

		if read := readFrom(t, db) - before; read > mostRead {
			t.Errorf("%d rows and index entries were read for %d messages, more than %d", read, messages, mostRead)
		}
	})
}
