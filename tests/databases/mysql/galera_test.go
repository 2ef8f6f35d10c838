package mysql_test

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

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

	for cluster, number := range map[string]int{"Galera": 1235, "Percona XtraDB Cluster": 1105} {
		t.Run(cluster, func(t *testing.T) {
			t.Parallel()
			rebuildWithoutLocks(t, number)
		})
	}
}

func rebuildWithoutLocks(t *testing.T, errorNumber int) {
	var refusals atomic.Int32

	db, errLater := testdb.OpenWithEffects(t, testdb.MySQL), errors.New("a later step has failed")

	config, err := mysql.ParseDSN(db.DSN)
	require.OK(t, err)

	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)

		return withoutLocks{conn, errorNumber, &refusals}, err
	}

	connector, err := mysql.NewConnector(config)
	require.OK(t, err)

	limited := *db
	limited.DB = sql.OpenDB(connector)
	t.Cleanup(func() { require.OK(t, limited.Close()) })

	s := fixture.New(t, &limited, fixture.Consumer("billing"))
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
