package identities_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// deploy starts a service without Run, and waits until it has recorded its consumer.
func deploy(t *testing.T, db *testdb.DB, name, topic string, opts ...inbox.Option) *service {
	t.Helper()

	db.SetTiming(t, func(d *timing.Durations) { d.Settle = 50 * time.Millisecond })

	s := newService(t, db, opts...)
	recorded := func() (settings string) {
		query := db.Bind("SELECT COALESCE(max(last_error), '') FROM " + db.Table("inbox_upkeep") + " WHERE duty = $1")
		require.OK(t, s.Inbox.DB().QueryRowContext(t.Context(), query, "consumer "+name).Scan(&settings))

		return settings
	}
	before := recorded()

	s.start(t, name, topic, s.write).DeliverIDs(t, "e1")
	require.Eventually(t, "the consumer's record", func() bool { return recorded() != before })

	return s
}

func conflicts(t *testing.T, db *testdb.DB) []inbox.Finding {
	t.Helper()

	findings, err := db.New(t).Check(t.Context())
	require.OK(t, err)

	return slices.DeleteFunc(findings, func(f inbox.Finding) bool { return f.Name != "identity" })
}

func TestConflicts(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, engines, "a rolling deploy is quiet, and a rename is reported", func(t *testing.T, db *testdb.DB) {
		deploy(t, db, "billing", "orders")
		deploy(t, db, "billing", "orders")
		require.Equal(t, "conflicts", len(conflicts(t, db)), 0)

		renamed := deploy(t, db, "invoicing", "orders")
		renamed.awaitWarning(t, `"billing"`, "WithFormerIdentity", "suspects")
		require.Equal(t, "the warning's name", renamed.Log.Errors()[0].Fields["warning"], any("renamed-consumer"))

		deploy(t, db, "invoicing", "orders") // the next replica keeps the finding
		require.ErrorNames(t, errors.New(conflicts(t, db)[0].Problem), "invoicing", "renamed")
		require.ErrorNames(t, errors.New(conflicts(t, db)[0].Fix), "docs/warnings.md#renamed-consumer")
	})

	mysql := []testdb.Engine{testdb.MySQL}

	testdb.ForEach(t, mysql, "the database's character set changes no name", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "ALTER DATABASE "+db.Schema+" CHARACTER SET latin1")

		deploy(t, db, "счета📦", "płatności")
		deploy(t, db, "счета📦", "płatności")
		require.Equal(t, "conflicts", len(conflicts(t, db)), 0)
		deploy(t, db, "счета📦", "заказы").awaitWarning(t, "płatności", "заказы")
	})

	testdb.ForEach(t, mysql, "a registration waits for another replica's", func(t *testing.T, db *testdb.DB) {
		deploy(t, db, "billing", "orders")

		other := db.Hold(t, "UPDATE "+db.Table("inbox_upkeep")+" SET ends_at = NULL WHERE duty = 'consumer billing'")
		time.AfterFunc(3*time.Second, func() { _ = other.Rollback() }) // longer than a heartbeat waits for its lock

		deploy(t, db, "billing", "sales").awaitWarning(t, "topic", "sales")
	})

	postgres := []testdb.Engine{testdb.PQ}

	testdb.ForEach(t, postgres, "changed settings are reported", func(t *testing.T, db *testdb.DB) {
		deploy(t, db, "billing", "orders")
		deploy(t, db, "billing", "orders", withTime).awaitWarning(t, "WithEventTime")
		deploy(t, db, "billing", "sales", withTime, inbox.WithRetention(2*time.Hour)).awaitWarning(t, "topic", "sales")
		deploy(t, db, "billing", "sales", withTime, inbox.WithRetention(time.Hour)).awaitWarning(t, "retention")
	})

	testdb.ForEach(t, postgres, "changes with a former identity are quiet", func(t *testing.T, db *testdb.DB) {
		deploy(t, db, "billing", "orders")
		deploy(t, db, "billing", "orders", withTime, wasBilling)
		deploy(t, db, "invoicing", "orders", wasBilling)
		require.Equal(t, "conflicts", len(conflicts(t, db)), 0)
	})

	testdb.ForEach(t, postgres, "services that differ only in search_path are reported", func(t *testing.T, db *testdb.DB) {
		separator := "?"
		if strings.Contains(db.DSN, "?") {
			separator = "&"
		}

		other := testdb.Reopen(t, db.Engine, db.DSN+separator+"search_path="+db.Schema, db.Schema)

		deploy(t, db, "billing", "orders")
		deploy(t, other, "billing", "orders").awaitWarning(t, db.Schema, "WithTable")
	})
}
