package publishing_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestResendingBeyondAPage(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "passes the outputs that it cannot publish", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Resend = 100 * time.Millisecond })

		before := fixture.NewInvoicing(t, db.New(t, fixture.Consumer("billing")))
		for i := range 120 {
			before.LeaveUnsent(t, fmt.Sprint("unreadable ", i))
		}

		// The inbox locks the rows in the order of their keys, so its save could deadlock with the statement below.
		require.Eventually(t, "the errors are saved", func() bool {
			return !slices.ContainsFunc(db.WaitingOutputs(t), func(w store.Waiting) bool { return w.LastError == "" })
		})
		db.Exec(t, "UPDATE "+db.Table("inbox_outputs")+" SET messages = $1", []byte{0xff})
		before.LeaveUnsent(t, "last")

		ib := db.New(t, fixture.Consumer("billing"))
		after := fixture.NewInvoicing(t, ib)
		fixture.StartUpkeep(t, ib)

		require.Eventually(t, "the last invoice is sent", func() bool { return slices.Contains(after.Sent(), "invoice of last") })
	})
}
