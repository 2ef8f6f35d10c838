package store

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/jmoiron/sqlx"
)

// sessionReader is an engine with a query for each setting that changes results. The row has the setting's effect, which
// is equal for values that act alike, and the DSN's parameter, which is NULL unless the session may have chosen the value.
type sessionReader interface{ SessionSettings() []string }

type sessionSetting struct{ effect, parameter sql.NullString }

// UnevenSettings returns the DSN's parameters for the settings that the pool's only idle connection has chosen, and a new
// connection lacks. It waits at most [DB.silence], and finds nothing if the database fails or is slower.
func (db *DB) UnevenSettings(ctx context.Context) []string {
	pool := db.Pool.Stats()
	canGrow := pool.OpenConnections != pool.MaxOpenConnections
	reader, ok := db.Engine.(sessionReader)
	if !ok || !canGrow || pool.Idle != 1 { // a service with several idle connections cannot be relying on one
		return nil
	}

	waiting, cancel := context.WithTimeout(ctx, db.silence())
	defer cancel()

	// A slow query outlasts the wait, because an interruption would close the service's only configured connection.
	found := make(chan []string, 1)
	go func() { found <- db.compareSessions(waiting, reader.SessionSettings()) }()

	select {
	case parameters := <-found:
		return parameters
	case <-waiting.Done():
		return nil
	}
}

func (db *DB) compareSessions(waiting context.Context, queries []string) (parameters []string) {
	first, err := db.connectForInbox(waiting)
	if err != nil {
		return nil
	}
	defer first.Close()

	isOnly := db.Pool.Stats().OpenConnections == 1 // otherwise the second connection may be one that the service relies on

	chosen := db.readSettings(first, queries)
	if !slices.ContainsFunc(chosen, func(s sessionSetting) bool { return s.parameter.Valid }) {
		return nil
	}

	// The pool connects only while the first connection is taken, but requests must not wait for a slow connect.
	release := time.AfterFunc(lateness, func() { _ = first.Close() })
	second, err := db.connectForInbox(waiting)
	wasHeld := release.Stop()
	if err != nil {
		return nil
	}
	defer second.Close()
	_ = first.Close()

	for i, fresh := range db.readSettings(second, queries) {
		if chosen[i].parameter.Valid && chosen[i].effect != fresh.effect {
			parameters = append(parameters, chosen[i].parameter.String)
		}
	}

	if isOther := wasHeld || len(parameters) > 0; isOnly && isOther {
		db.discard(second) // or the pool would hand it out before the configured connection
	}

	return parameters
}

// readSettings returns nil if a query fails, as a proxy may make it do. That must not keep a service from starting.
func (db *DB) readSettings(conn *sqlx.Conn, queries []string) []sessionSetting {
	ctx, cancel := context.WithTimeout(context.Background(), db.Timing.ProbeTimeout)
	defer cancel()
	stop := db.interruptIfLate(ctx, conn)
	defer stop()

	settings := make([]sessionSetting, len(queries))
	for i, query := range queries {
		if err := conn.QueryRowContext(ctx, query).Scan(&settings[i].effect, &settings[i].parameter); err != nil {
			return nil
		}
	}

	return settings
}
