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

	measure := func() int {
		const show = "SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_read_requests'"

		before := sumStatus(t, db, show)
		q.ack(t, sample)

		return (sumStatus(t, db, show) - before) / sample
	}

	q.publish(running.Numbered("short-%d", sample)...)
	awaitStored(t, db, sample)
	short := measure()

	q.publish(running.Numbered("long-%d", backlog+sample)...)
	awaitStored(t, db, backlog+sample)
	long := measure()

	backup, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(t, err)
	_, err = backup.ExecContext(t.Context(), "SELECT count(*) FROM effects") // takes the snapshot, as mysqldump --single-transaction does
	require.OK(t, err)

	early := measure()
	q.ack(t, backlog-2*sample)
	late := measure()

	require.OK(t, backup.Rollback())
	t.Logf("pages per message: %d with a short backlog, %d with a long one; %d beside a new snapshot, %d beside an old one", short, long, early, late)
	require.Equal(t, "ten times the backlog costs at most twice the reads", long <= 2*short, true)
	require.Equal(t, "an old snapshot costs at most twice the reads", late <= 2*early, true)
}
