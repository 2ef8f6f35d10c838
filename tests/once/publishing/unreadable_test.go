package publishing_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestADuplicateThatCannotBeReadIsNotAcked(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.SQLite}

	testdb.ForEach(t, engines, "with damaged outputs", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Forget = time.Hour })
		invoicing := fixture.NewInvoicing(t, db.New(t, fixture.Consumer("billing")))
		invoicing.LeaveUnsent(t, "e1")
		db.Exec(t, "UPDATE inbox_outputs SET messages = x'ff'")

		_, err := invoicing.Deliver("e1")
		require.ErrorNames(t, err, "decoding the outputs")
	})

	testdb.ForEach(t, engines, "with an invisible record", func(t *testing.T, db *testdb.DB) {
		invoicing := fixture.NewInvoicing(t, db.New(t, fixture.Consumer("billing")))
		db.Exec(t, "CREATE TRIGGER hide BEFORE INSERT ON inbox WHEN NEW.event_id = 'e1' BEGIN SELECT RAISE(IGNORE); END")

		_, err := invoicing.Deliver("e1")
		require.ErrorNames(t, err, "cannot be read")
	})
}
