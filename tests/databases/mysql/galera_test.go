package mysql_test

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const perconaRefusal = 1105

// withoutLocks makes the server answer GET_LOCK with an error, as a cluster does. It keeps the length of the packet.
type withoutLocks struct {
	net.Conn

	number   int
	refusals *atomic.Int32
}

func (c withoutLocks) Write(packet []byte) (int, error) {
	if at := bytes.Index(packet, []byte("DO GET_LOCK(")); at >= 0 {
		c.refusals.Add(1)
		packet = fmt.Appendf(bytes.Clone(packet[:at]), "%-*s", len(packet)-at, fmt.Sprint("SIGNAL SQLSTATE'42000'SET MYSQL_ERRNO=", c.number))
	}

	return c.Conn.Write(packet)
}

func TestAnImplicitCommitIsUndoneOnAServerWithoutLocks(t *testing.T) {
	t.Parallel()

	for cluster, number := range map[string]int{"Galera": 1235, "Percona XtraDB Cluster": perconaRefusal} {
		t.Run(cluster, func(t *testing.T) {
			t.Parallel()
			rebuildWithoutLocks(t, number)
		})
	}
}

// The inbox asks for the lock before these statements too, although they commit nothing here.
func TestProceduresAndTemporaryTablesWorkOnPerconasCluster(t *testing.T) {
	t.Parallel()

	for name, statement := range map[string]string{
		"CALL":              "CALL %s",
		"a temporary table": "CREATE TEMPORARY TABLE IF NOT EXISTS %s (n int)",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, testdb.MySQL)
			db.Exec(t, "CREATE PROCEDURE "+db.Table("prepare")+"() DO 1")

			s, refusals := startWithoutLocks(t, db, perconaRefusal)
			ids := running.Numbered("e%d", 10)

			for _, id := range slices.Concat(ids, ids) {
				require.OK(t, s.Handle(id, func(ctx context.Context) error {
					_, err := s.Inbox.DB().ExecContext(ctx, fmt.Sprintf(statement, db.Table("prepare")))

					return cmp.Or(err, s.Write(ctx, id))
				}))
			}

			db.RequireOnce(t, ids...)
			require.Equal(t, "refused locks", int(refusals.Load()), len(ids))
		})
	}
}

func startWithoutLocks(t *testing.T, db *testdb.DB, errorNumber int) (s *fixture.Service, refusals *atomic.Int32) {
	t.Helper()

	refusals = new(atomic.Int32)

	config, err := mysql.ParseDSN(db.DSN)
	require.OK(t, err)

	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)

		return withoutLocks{conn, errorNumber, refusals}, err
	}

	connector, err := mysql.NewConnector(config)
	require.OK(t, err)

	limited := db.WithPool(t, sql.OpenDB(connector))

	return fixture.New(t, limited, fixture.Consumer("billing")), refusals
}

func rebuildWithoutLocks(t *testing.T, errorNumber int) {
	db, errLater := testdb.OpenWithEffects(t, testdb.MySQL), errors.New("a later step has failed")
	s, refusals := startWithoutLocks(t, db, errorNumber)

	rebuild := func(effect string, result error) error {
		return s.Handle("e1", func(ctx context.Context) error {
			_, err := s.Inbox.DB().ExecContext(ctx, "TRUNCATE "+db.Table("effects"))

			return cmp.Or(err, s.Write(ctx, effect), result)
		})
	}

	require.ErrorIs(t, rebuild("failed", errLater), errLater)
	require.OK(t, rebuild("rebuilt", nil))
	require.OK(t, rebuild("duplicate", nil))
	db.RequireOnce(t, "rebuilt")
	require.Equal(t, "refused locks", refusals.Load(), 2)
}
