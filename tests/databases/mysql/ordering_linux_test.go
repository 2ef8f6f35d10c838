//go:build linux && !sharedservers

package mysql_test

import (
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The test counts pages, because InnoDB's row counters leave out the deleted index entries that a scan skips.
func TestPageReadsPerOrderedMessageStayLevel(t *testing.T) {
	t.Parallel()

	const sample, backlog = 300, 3000

	db, _ := openOnPrivateServer(t)
	q := subscribe(t, db.New(t), byLastDigit)

	// measure calls settle before and after the sample.
	measure := func(settle func()) int {
		const show = "SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_read_requests'"

		settle()

		before := sumStatus(t, db, show)
		q.ack(t, sample)
		settle()

		return (sumStatus(t, db, show) - before) / sample
	}

	// MariaDB's purge visits each inserted or deleted row at some later time, and its reads count too. A snapshot stops the purge.
	awaitPurge := func() {
		if db.IsMariaDB(t) {
			db.Exec(t, "SET GLOBAL innodb_max_purge_lag_wait = 0")
		}
	}

	q.publish(running.Numbered("short-%d", sample)...)
	awaitStored(t, db, sample)
	short := measure(awaitPurge)

	q.publish(running.Numbered("long-%d", backlog+sample)...)
	awaitStored(t, db, backlog+sample)
	long := measure(awaitPurge)

	backup, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(t, err)
	_, err = backup.ExecContext(t.Context(), "SELECT count(*) FROM effects") // takes the snapshot, as mysqldump --single-transaction does
	require.OK(t, err)

	early := measure(func() {})
	q.ack(t, backlog-2*sample)
	late := measure(func() {})

	require.OK(t, backup.Rollback())
	t.Logf("pages per message: %d with a short backlog, %d with a long one; %d beside a new snapshot, %d beside an old one", short, long, early, late)
	require.Equal(t, "ten times the backlog costs at most twice the reads", long <= 2*short, true)
	require.Equal(t, "an old snapshot costs at most twice the reads", late <= 2*early, true)
}
