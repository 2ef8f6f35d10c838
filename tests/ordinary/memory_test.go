package ordinary_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// memoryDB is the in-memory SQLite database of a user's unit test. It is lost if its only connection is closed.
type memoryDB struct {
	*sql.DB

	stallAt atomic.Pointer[string] // the next statement with this text waits for the end of its context
	stalled chan struct{}
}

func newMemoryDB(t *testing.T) *memoryDB {
	t.Helper()

	db := &memoryDB{stalled: make(chan struct{})}
	db.DB = sql.OpenDB(db)
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { require.OK(t, db.Close()) })

	require.OK(t, errorOf(db.ExecContext(t.Context(), "CREATE TABLE orders AS SELECT 'first' AS id")))

	return db
}

func (*memoryDB) Driver() driver.Driver { return &sqlite.Driver{} }

func (db *memoryDB) Connect(context.Context) (driver.Conn, error) {
	conn, err := db.Driver().Open(":memory:")

	return &stallingConn{Conn: conn, db: db}, err
}

func (db *memoryDB) newInbox(t *testing.T) *inbox.Inbox {
	t.Helper()

	ib, err := inbox.New(db.DB, inbox.SQLite, inbox.WithLogger(fixture.NewLog()))
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))
	t.Cleanup(func() { ib.DB().Close() })

	return ib
}

// requireSurvives calls stop while a statement is running, and then reads the database.
func (db *memoryDB) requireSurvives(t *testing.T, stop func()) {
	t.Helper()

	require.Await(t, "a running statement", db.stalled)
	stop()

	var orders int

	require.OK(t, db.QueryRowContext(t.Context(), "SELECT count(*) FROM orders").Scan(&orders))
	require.Equal(t, "orders", orders, 1)
}

// stallingConn is closed if its transaction's context ends. With mattn/go-sqlite3, a race in database/sql decides that.
type stallingConn struct {
	driver.Conn

	db        *memoryDB
	cancelled <-chan struct{} // of the current user's transaction
}

// IsValid is called when the connection returns to the pool.
func (c *stallingConn) IsValid() bool {
	select {
	case <-c.cancelled:
		return false
	default:
		c.cancelled = nil

		return true
	}
}

func (c *stallingConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	c.cancelled = ctx.Done()

	return c.Conn.(driver.ConnBeginTx).BeginTx(ctx, opts)
}

func (c *stallingConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	text := c.db.stallAt.Load()
	if text == nil || !strings.Contains(query, *text) {
		return c.Prepare(query)
	}

	c.db.stallAt.Store(nil)
	close(c.db.stalled)
	<-ctx.Done()

	return nil, ctx.Err()
}

func TestInMemoryDatabaseSurvivesTheEndOfBackgroundWork(t *testing.T) {
	t.Parallel()

	moments := map[string]string{"as a transaction begins": "DELETE", "in a transaction": "ON CONFLICT"}

	for moment, statement := range moments {
		t.Run("Run is cancelled "+moment, func(t *testing.T) {
			t.Parallel()

			db := newMemoryDB(t)
			ib := db.newInbox(t)
			require.OK(t, errorOf(ib.Stats(t.Context()))) // prepares the statements, which must not stall

			db.stallAt.Store(&statement)
			db.requireSurvives(t, fixture.StartUpkeep(t, ib))
		})

		t.Run("the router closes "+moment, func(t *testing.T) {
			t.Parallel()

			db := newMemoryDB(t)
			ib := db.newInbox(t)
			router := newIdleRouter(t, ib)
			router.AddPlugin(func(*message.Router) error { // runs after the inbox's plugin has checked the tables
				db.stallAt.Store(&statement)

				return nil
			})

			db.requireSurvives(t, running.Run(t, router))
		})
	}
}

func TestInMemoryDatabaseSurvivesAnInterruptedHandler(t *testing.T) {
	t.Parallel()

	for name, withInbox := range map[string]bool{"plain": false, "inbox": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := newMemoryDB(t)
			pool := db.DB
			router := running.NewRouter(t)

			if withInbox {
				ib := db.newInbox(t)
				pool = ib.DB()
				router.AddPlugin(ib.Plugin)
				router.AddMiddleware(ib.Middleware)
			}

			statement := "INSERT INTO orders VALUES ('second')"
			db.stallAt.Store(&statement)

			broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
			router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
				return errorOf(pool.ExecContext(msg.Context(), statement))
			})

			stop := running.Run(t, router)
			require.OK(t, broker.Publish("orders", message.NewMessage("second", nil)))
			db.requireSurvives(t, stop)
		})
	}
}
