package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/store/gate"
)

// slowConnector ignores the context, as lib/pq does, and connects once answers is closed.
type slowConnector struct {
	driver.Connector

	answers chan struct{}
}

func (c slowConnector) Connect(context.Context) (driver.Conn, error) {
	<-c.answers

	return unusedConn{}, nil
}

type unusedConn struct{ driver.Conn }

func (unusedConn) Close() error { return nil }

func TestConnectTellsASilentServerFromABusyPool(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		answers := make(chan struct{})
		pool := sql.OpenDB(slowConnector{answers: answers})
		db := &DB{Gate: gate.Of(pool), Pool: sqlx.NewDb(pool, "")}
		db.Pool.SetMaxOpenConns(1)

		defer db.Pool.Close()

		blamesPool := func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()

			return errors.Is(db.withConnection(ctx, func(Connection) error { return io.EOF }), ErrPoolInUse)
		}

		for _, caller := range []string{"connects", "waits for that connection"} {
			if blamesPool() {
				t.Errorf("while the server is silent, the caller that %s blames the pool", caller)
			}
		}

		close(answers)
		synctest.Wait()

		conn, err := db.connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		if !blamesPool() {
			t.Error("while the only connection is in use, the caller does not blame the pool")
		}
	})
}
