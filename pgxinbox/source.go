package pgxinbox

import (
	"container/list"
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// sources has the *source of each open *pgxpool.Pool, so that all inboxes on a pool share one gate.
var sources sync.Map

// openOn returns a sql.DB that takes each connection from pool, and returns it at once. It has no limit, because a
// limited sql.DB passes its connections to its own waiters, and would starve those in the pool's queue.
//
// Each inbox has its own sql.DB. Inboxes on one sql.DB join or refuse the statements of each other's handlers.
func openOn(pool *pgxpool.Pool) *sql.DB {
	created := &source{Connector: Pipelined(stdlib.GetPoolConnector(pool)), pool: pool}
	created.attach = bridge.ShareSource(created)

	known, _ := sources.LoadOrStore(pool, created)
	s := known.(*source)

	//orchestrion:ignore Datadog's compiler already traces the pgx pool
	db := sql.OpenDB(s)
	db.SetMaxIdleConns(0)
	s.attach(db)

	return db
}

// source is the connector of that sql.DB, and describes the pool to the inbox; see [bridge.Source].
type source struct {
	driver.Connector

	pool    *pgxpool.Pool
	attach  func(*sql.DB)
	closing atomic.Int32 // the inbox's broken connections that the pool still counts as acquired
}

func (s *source) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.Connector.Connect(ctx)
	if err == nil {
		conn.(*pipelinedConn).source = s
	}

	return conn, err
}

// noteBroken counts a connection until pgx has closed it, which takes 15 s if the server is silent.
func (s *source) noteBroken(conn *pgconn.PgConn) {
	s.closing.Add(1)

	go func() {
		<-conn.CleanupDone()
		s.closing.Add(-1)
	}()
}

// Stats does not count the connections that are being opened or closed as in use. Otherwise a silent server would look
// like a busy pool, and healthy events would be blamed for the outage.
func (s *source) Stats() sql.DBStats {
	stat := s.pool.Stat()

	return sql.DBStats{
		MaxOpenConnections: int(stat.MaxConns()),
		InUse:              int(stat.AcquiredConns() - s.closing.Load()),
		WaitCount:          stat.EmptyAcquireCount() + stat.CanceledAcquireCount(),
		WaitDuration:       stat.EmptyAcquireWaitTime(),
	}
}

// Waiters reads the pool's private queue. The public statistics count a wait only at its end, which never comes in a
// deadlock.
func (s *source) Waiters() (n int, isKnown bool) {
	mu := bridge.PrivateField[sync.Mutex](s.pool, "p", "acquireSem", "mu")
	waiters := bridge.PrivateField[list.List](s.pool, "p", "acquireSem", "waiters")

	if mu == nil || waiters == nil {
		return 0, false
	}

	mu.Lock()
	defer mu.Unlock()

	return waiters.Len(), true
}
