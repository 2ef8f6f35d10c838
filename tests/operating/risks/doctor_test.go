// Package risks_test tests that Inbox.Check finds each risk on a real database, and stops reporting it after the fix.
package risks_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var engines = []testdb.Engine{testdb.PQ, testdb.SQLite, testdb.MySQL}

// check returns the texts of the findings by name.
func check(t *testing.T, ib *inbox.Inbox) map[string]string {
	t.Helper()

	findings, err := ib.Check(t.Context())
	require.OK(t, err)

	texts := make(map[string]string)

	for _, f := range findings {
		require.Equal(t, f.Name+" has a problem and a fix", f.Problem != "" && f.Fix != "", true)
		texts[f.Name] += f.Problem + "\n" + f.Fix + "\n"
	}

	return texts
}

// hintsOf returns the names of the hints that inbox doctor prints.
func hintsOf(t *testing.T, ib *inbox.Inbox) (names []string) {
	t.Helper()

	_, err := ib.Check(bridge.WithHints(t.Context(), func(name, _ string) { names = append(names, name) }))
	require.OK(t, err)

	return names
}

func requireFinding(t *testing.T, ib *inbox.Inbox, name string, words ...string) {
	t.Helper()
	require.Contains(t, check(t, ib)[name], words...)
}

func requireNames(t *testing.T, ib *inbox.Inbox, want ...string) {
	t.Helper()
	require.Equal(t, "findings", slices.Sorted(maps.Keys(check(t, ib))), want)
}

// connect returns an inbox with another DSN, without migrating.
func connect(t *testing.T, db *testdb.DB, dsn string) *inbox.Inbox {
	t.Helper()

	return testdb.Reopen(t, db.Engine, dsn, db.Schema).NewUnmigrated(t)
}

func TestCheckOfSQLite(t *testing.T) {
	t.Parallel()

	db := testdb.Reopen(t, testdb.SQLite, "file:"+filepath.Join(t.TempDir(), "shop.db"), "main")
	requireNames(t, db.New(t))
	requireNames(t, connect(t, db, db.DSN+"?_pragma=synchronous(normal)&_pragma=journal_mode(memory)"), "journal_mode", "synchronous")
}

// opaque is a connector whose connections hide those of the driver.
type opaque struct{ db *testdb.DB }

func (o opaque) Driver() driver.Driver { return o.db.Driver() }

type hiddenConn interface {
	driver.Conn
	driver.ConnBeginTx
}

func (o opaque) Connect(context.Context) (driver.Conn, error) {
	conn, err := o.Driver().Open(o.db.DSN)
	if err != nil {
		return nil, err
	}

	return struct{ hiddenConn }{conn.(hiddenConn)}, nil
}

func TestCheck(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, engines, "fails without tables", func(t *testing.T, db *testdb.DB) {
		_, err := connect(t, db, db.DSN).Check(t.Context())
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
	})

	testdb.ForEach(t, engines, "finds an unknown driver", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "with a known driver", check(t, db.New(t))["driver"], "")

		ib := db.WithPool(t, sql.OpenDB(opaque{db})).NewUnmigrated(t, inbox.WithLogger(watermill.NopLogger{}))
		requireFinding(t, ib, "driver", "hiddenConn", "Unwrap")
	})

	testdb.ForEach(t, engines, "finds a retention without an upkeep until a process applies it", func(t *testing.T, db *testdb.DB) {
		operator, service := db.New(t), db.New(t, inbox.WithRetention(24*time.Hour))
		require.Equal(t, "a missing retention", check(t, operator)["retention"], "")
		require.Equal(t, "its hint", hintsOf(t, operator), []string{"retention"})
		requireFinding(t, service, "upkeep", "ib.Run")

		fixture.StartUpkeep(t, service)

		require.Eventually(t, "the hint and the finding are gone", func() bool { return hintsOf(t, operator) == nil && check(t, service)["upkeep"] == "" })
	})

	testdb.ForEach(t, engines, "finds stored messages until a process serves them", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		testdb.Bury(t, ib, "billing", "orders", errors.New("no such customer"), message.NewMessage("e1", nil), message.NewMessage("e2", nil))
		require.Equal(t, "with dead letters", check(t, ib)["unserved-messages"], "")

		longAgo := "'2020-01-01'"
		if db.Engine == testdb.SQLite {
			longAgo = "1"
		}

		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET dead_at = NULL, attempts = 0, due_at = "+longAgo)
		requireFinding(t, ib, "unserved-messages", `"billing"`, `"orders"`, "registered as before")

		require.OK(t, ib.Pause(t.Context(), "billing"))
		requireFinding(t, ib, "paused", `"billing"`, "inbox resume")
		require.OK(t, ib.Resume(t.Context(), "billing"))

		messages, stop := fixture.Subscribe(t, ib, gochannel.NewGoChannel(gochannel.Config{}, nil), inbox.WithConcurrency(1))

		first := require.Await(t, "the first message", messages)
		require.Equal(t, "with a busy worker and a backlog", check(t, ib)["unserved-messages"], "")
		first.Ack()
		require.Await(t, "the second message", messages).Ack()
		stop()
	})
}
