package conformance_test

import (
	"database/sql"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOptions(t *testing.T) {
	t.Parallel()

	text := func(*message.Message) string { return "x" }
	bad := []struct {
		names []string // words that the error must contain
		opts  []inbox.Option
	}{
		{[]string{"option", "nil"}, []inbox.Option{nil}},
		{[]string{"option 2 of 2", "nil"}, []inbox.Option{inbox.WithoutPreparedStatements(), nil}},
		{[]string{"WithEventID"}, []inbox.Option{inbox.WithEventID()}},
		{[]string{"WithEventID", "nil"}, []inbox.Option{inbox.WithEventID(nil)}},
		{[]string{"WithEventID", "2", "nil"}, []inbox.Option{inbox.WithEventID(text, nil)}},
		{[]string{"WithSource", "nil"}, []inbox.Option{inbox.WithSource(nil)}},
		{[]string{"WithEventType", "nil"}, []inbox.Option{inbox.WithEventType(nil)}},
		{[]string{"WithConsumer", "nil"}, []inbox.Option{inbox.WithConsumer(nil)}},
		{[]string{"WithEventTime", "nil"}, []inbox.Option{inbox.WithEventTime(nil)}},
		{[]string{"WithTxOptions", "nil"}, []inbox.Option{inbox.WithTxOptions(nil)}},
		{[]string{"WithTxOptions", "ReadOnly"}, []inbox.Option{inbox.WithTxOptions(&sql.TxOptions{ReadOnly: true})}},
		{[]string{"WithTxTimeout", "0s"}, []inbox.Option{inbox.WithTxTimeout(0)}},
		{[]string{"WithTxTimeout", "-1s"}, []inbox.Option{inbox.WithTxTimeout(-time.Second)}},
		{[]string{"WithOutbox", "nil"}, []inbox.Option{inbox.WithOutbox(nil)}},
		{[]string{"WithLogger", "nil"}, []inbox.Option{inbox.WithLogger(nil)}},
		{[]string{"WithTable"}, []inbox.Option{inbox.WithTable("")}},
	}

	testdb.ForEach(t, testdb.All, "with invalid values are errors of New and Schema that name the option", func(t *testing.T, db *testdb.DB) {
		for _, c := range bad {
			ib, err := inbox.New(db.DB, db.Engine.Dialect, c.opts...)
			require.ErrorNames(t, err, append(c.names, "inbox")...)
			require.Equal(t, "no inbox", ib == nil, true)

			ddl, err := inbox.Schema(db.Engine.Dialect, c.opts...)
			require.ErrorNames(t, err, append(c.names, "inbox")...)
			require.Equal(t, "schema", ddl, "")
		}
	})

	testdb.ForEach(t, testdb.All, "nil db and unknown dialects are errors", func(t *testing.T, db *testdb.DB) {
		_, err := inbox.New(nil, db.Engine.Dialect)
		require.ErrorNames(t, err, "db", "nil")

		for _, dialect := range []inbox.Dialect{0, 99, math.MaxUint8} {
			_, err = inbox.New(db.DB, dialect)
			require.ErrorNames(t, err, "dialect", fmt.Sprint(uint8(dialect)))

			_, err = inbox.Schema(dialect)
			require.ErrorNames(t, err, "dialect")
		}
	})

	testdb.ForEach(t, testdb.All, "given twice have the last value, which the caller cannot change later", func(t *testing.T, db *testdb.DB) {
		fns := []func(*message.Message) string{text}
		txOptions := &sql.TxOptions{}
		ib := newInbox(t, db, fixture.Consumer("first"), inbox.WithEventID(fns...), inbox.WithTxOptions(txOptions), fixture.Consumer("last"))
		fns[0] = func(*message.Message) string { return "changed" }
		txOptions.ReadOnly = true

		ev := identified(t, ib, delivery("e1"))
		require.Equal(t, "consumer", ev.Consumer, "last")
		require.Equal(t, "id", ev.ID, "x")

		deliverOK(t, ib, newWorker(db).handle, delivery("e1"))
	})

	testdb.ForEach(t, testdb.Postgres, "WithTxOptions sets the isolation level that the handler runs at", func(t *testing.T, db *testdb.DB) {
		for level, want := range map[sql.IsolationLevel]string{
			sql.LevelReadCommitted: "read committed", sql.LevelRepeatableRead: "repeatable read", sql.LevelSerializable: "serializable",
		} {
			ib := newInbox(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: level}))

			deliverOK(t, ib, func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())

				var got string

				require.OK(t, tx.QueryRowContext(msg.Context(), "SHOW transaction_isolation").Scan(&got))
				require.Equal(t, "isolation", got, want)

				return nil, nil
			}, delivery(want))
		}
	})
}

// interpolating returns a database whose driver does not prepare statements by itself, as MySQL's does by default if they have
// arguments.
func interpolating(db *testdb.DB) *testdb.DB {
	other := *db
	if db.Engine.Dialect == inbox.MySQL {
		other.DSN += "&interpolateParams=true"
	}

	return &other
}

func TestConnections(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.Option{
		"":                            nil,
		" unprepared":                 {inbox.WithoutPreparedStatements()},
		" unprepared, with a timeout": {inbox.WithoutPreparedStatements(), inbox.WithTxTimeout(require.Patience)},
	} {
		testdb.ForEach(t, testdb.All, "one connection is enough"+name, func(t *testing.T, db *testdb.DB) {
			db.SetMaxOpenConns(1)

			bare := newBare(t, db, opts...) // the first message finds no tables
			_, err := deliver(bare, newWorker(db).handle, delivery("e1"))
			require.ErrorIs(t, err, inbox.ErrNotMigrated)
			require.OK(t, bare.Migrate(t.Context()))

			w := returning(db, delivery("o1"))

			for _, ib := range []*inbox.Inbox{bare, newInbox(t, db, opts...)} {
				for _, id := range []string{"e1", "e1", "e1", "e2", "e2"} {
					done := deliverAsync(ib, w.handle, delivery(id))
					r := require.Await(t, "a delivery on one connection", done)
					require.OK(t, r.err)
					require.Equal(t, "outputs", running.UUIDs(r.outputs), []string{"o1"})
				}
			}

			require.Equal(t, "known", forget(t, bare, inbox.Event{Consumer: billing, ID: "e1"}), true)
			db.RequireOnce(t, "e1", "e2")
		})
	}

	testdb.ForEach(t, testdb.All, "unprepared sends no PREPARE", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, interpolating(db))
		ib := newInbox(t, db, inbox.WithoutPreparedStatements())
		requireWorks(t, db, ib, "e1")
		require.Equal(t, "prepared", spy.preparations(), 0)
	})

	// When many consumers started at once, they slowed each other down, because each prepared the same statements.
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "many events on a cold pool prepare a statement once for each connection", func(
		t *testing.T, db *testdb.DB,
	) {
		const events, connections = 200, 4

		db, spy := spied(t, db)
		db.SetMaxOpenConns(connections)
		db.SetMaxIdleConns(connections) // or one that is idle for a moment is closed, and a new one prepares again
		ib := newInbox(t, db)

		require.OK(t, running.Concurrently(events, func(i int) error {
			return errorOf(deliver(ib, newWorker(db).handle, delivery(fmt.Sprint("e", i))))
		}))

		if prepared, most := spy.preparations(), connections*len(postgres.Engine{}.Prepared()); prepared > most {
			t.Errorf("%d statements were prepared, more than %d", prepared, most)
		}
	})

	testdb.ForEach(t, testdb.All, "prepared statements are prepared once for each connection", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, interpolating(db))
		db.SetMaxOpenConns(1)
		ib := newInbox(t, db)
		requireWorks(t, db, ib, "e0")

		before := spy.preparations()
		require.Equal(t, "something was prepared", before > 0, true)

		for i := range 10 {
			requireWorks(t, db, ib, fmt.Sprint("e", i+1))
		}

		require.Equal(t, "prepared later", spy.preparations()-before, 0)
	})

	testdb.ForEach(t, testdb.All, "16 workers on 2 connections do not deadlock", func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(2)
		ib, w := newInbox(t, db), newWorker(db)

		for _, id := range []string{"e1", "e2", "e3"} {
			require.OK(t, deliverTogether(16, ib, w.handle, id))
		}

		db.RequireOnce(t, "e1", "e2", "e3")
		requireIdle(t, db)
	})
}
