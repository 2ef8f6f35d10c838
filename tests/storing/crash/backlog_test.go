//go:build linux && !sharedservers

package crash

import (
	"database/sql"
	"strconv"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// With very many stored messages, a worker needs no more memory than with few, and reads a bounded number of rows for each.
// This is true even while an open transaction prevents PostgreSQL from removing completed messages. .ci/run scenarios:exhaustive stores a million.
//
// Report: https://github.com/spring-projects/spring-modulith/issues/1148, where reading the whole backlog at startup
// exhausts the memory.
func TestBacklogThatDoesNotFitIntoMemory(t *testing.T) {
	t.Parallel()

	const (
		samples     = 200
		concurrency = 16 // the default
		mostMemory  = 35 << 20
		mostRead    = 500 // rows for each handled message
	)

	backlog, part := 200_000, 5_000
	if running.All() {
		backlog, part = 1_000_000, 20_000
	}

	s := newService(t, testdb.OpenOn(t, testdb.PQ, process.StartServer(t, "postgres").Addr()), "gate")
	s.store(t, "gate", samples)
	s.sample(t)

	// This worker prepares its statements while the tables are nearly empty. It runs them often enough for PostgreSQL
	// to keep the plans.
	first := s.start(t)
	first.Send(t, release)
	require.Eventually(t, "the samples are finished", func() bool { return process.Unfinished(t, s.DB) == 0 })

	began := time.Now()

	s.fill(t, backlog)
	t.Logf("%d messages stored in %.1f s, %d MB", backlog, time.Since(began).Seconds(),
		s.Int(t, `SELECT pg_total_relation_size($1::regclass)`, s.Table("inbox_payloads"))>>20)

	// As long as this transaction might see them, completed messages stay in the indexes.
	report, err := s.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(t, err)
	_, err = report.ExecContext(t.Context(), `SELECT`)
	require.OK(t, err)

	began = time.Now()
	transactions, rows := s.work(t)

	s.workers.Await(t, "a part of the backlog to be handled", func() bool { return first.Told.Count("gate done") >= samples+part })

	require.OK(t, report.Rollback())

	rate := float64(part) / time.Since(began).Seconds()
	transactionsAfter, rowsAfter := s.work(t)
	read := (rowsAfter - rows) / part
	t.Logf("a worker handled %.0f of them per second, in %.2f transactions each, which read %d rows",
		rate, float64(transactionsAfter-transactions)/float64(part), read)

	peak := peakMemory(t, first)
	first.Kill(t)
	second := s.start(t)
	require.Eventually(t, "a new worker has its hands full", func() bool { return second.Told.Count("gate called") == concurrency })

	held := s.Int(t, `SELECT max(n) FROM (SELECT count(*) AS n FROM `+s.Table("inbox_payloads")+`
		WHERE owner IS NOT NULL GROUP BY owner) AS owners`)
	again := peakMemory(t, second)
	t.Logf("the worker needed at most %d MB; a new one leased %d messages and needed at most %d MB", peak>>20, held, again>>20)

	require.Equal(t, "messages in the hands of one worker", held, concurrency)

	if most := max(peak, again); most > mostMemory {
		t.Errorf("a worker needed %d MB, more than %d", most>>20, mostMemory>>20)
	}

	if read > mostRead {
		t.Errorf("for each message that was handled, %d rows were read, more than %d", read, mostRead)
	}
}

// sample copies the stored messages, so that fill can insert them many times.
func (s *service) sample(t *testing.T) {
	t.Helper()
	s.Exec(t, `CREATE TABLE `+s.Table("samples")+` AS
		SELECT row_number() OVER () - 1 AS n, l.consumer, l.source, l.event_id, l.event_type, p.queue, p.message
		FROM `+s.Inbox()+` AS l JOIN `+s.Table("inbox_payloads")+` AS p ON p.key = l.key`)
}

// fill inserts this many copies of the samples, in one transaction.
func (s *service) fill(t *testing.T, messages int) {
	t.Helper()

	rows := `FROM generate_series(1, $1) AS i JOIN ` + s.Table("samples") + ` AS s
		ON s.n = i % (SELECT count(*) FROM ` + s.Table("samples") + `)`

	tx, err := s.BeginTx(t.Context(), nil)
	require.OK(t, err)

	for _, insert := range []string{
		`INSERT INTO ` + s.Inbox() + ` (key, consumer, source, event_id, event_type)
			SELECT md5('backlog ' || i)::uuid, s.consumer, s.source, s.event_id, s.event_type ` + rows,
		`INSERT INTO ` + s.Table("inbox_payloads") + ` (key, queue, due_at, attempts, message)
			SELECT md5('backlog ' || i)::uuid, s.queue, now() + i * interval '1 us', 0, s.message ` + rows + ` ORDER BY i`,
	} {
		_, err := tx.ExecContext(t.Context(), insert, messages)
		require.OK(t, err)
	}

	require.OK(t, tx.Commit())
}

// work returns how many transactions were committed on the server, and how many rows and index entries of stored
// messages were read.
func (s *service) work(t *testing.T) (transactions, rows int) {
	t.Helper()

	return s.Int(t, `SELECT sum(xact_commit) FROM pg_stat_database`), s.Int(t, `SELECT
		(SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE relid = $1::regclass)
		+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = $1::regclass)`, s.Table("inbox_payloads"))
}

// peakMemory returns the most memory that a worker has used so far, in bytes. Ask each worker only once.
func peakMemory(t *testing.T, worker *process.Instance) int {
	t.Helper()

	worker.Send(t, "memory")
	require.Eventually(t, "the worker's answer", func() bool { return worker.Told.Count("memory") > 0 })

	bytes, err := strconv.Atoi(worker.Told.After("memory")[0])
	require.OK(t, err)

	return bytes
}
