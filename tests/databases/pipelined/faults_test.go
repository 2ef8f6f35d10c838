package pipelined_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// tearing loses the connection after a number of bytes, in either direction.
type tearing struct {
	net.Conn

	left *atomic.Int64 // negative: no limit
}

// allow returns how many of n bytes pass.
func (c tearing) allow(n int) int {
	if left := c.left.Add(-int64(n)); left < 0 && left+int64(n) >= 0 {
		return int(left) + n
	}

	return n
}

func (c tearing) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b[:c.allow(len(b))])
	if err == nil && n < len(b) {
		err = errors.Join(io.ErrUnexpectedEOF, c.Close())
	}

	return n, err
}

func (c tearing) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if allowed := c.allow(n); allowed < n {
		return allowed, errors.Join(io.ErrUnexpectedEOF, c.Close())
	}

	return n, err
}

func TestTheConnectionIsCutBeforeInsideAndAfterEachPipeline(t *testing.T) {
	t.Parallel()

	const step = 5 // the size of the protocol's smallest message, so each message is cut

	var left atomic.Int64

	left.Store(-1)

	s := newService(t, func(t *testing.T, config *pgx.ConnConfig) *sql.DB {
		config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)

			return tearing{conn, &left}, err
		}

		return openPipelined(t, config)
	})
	s.SetMaxOpenConns(1)
	require.OK(t, s.Handle("first", s.charge))

	cuts := 0

	for wasCut := true; wasCut; cuts++ {
		for range 2 { // prepares the statements on the new connection
			require.OK(t, s.Handle(watermill.NewUUID(), s.charge))
		}

		id := watermill.NewUUID()

		left.Store(int64(cuts * step))
		err := s.Handle(id, s.charge)
		wasCut = left.Swap(-1) < 0

		if err == nil {
			require.Equal(t, fmt.Sprint("after the ack, cut ", cuts), s.stored(t, id), everything)
		}

		require.OK(t, s.Handle(id, s.charge))
		require.Equal(t, fmt.Sprint("after the redelivery, cut ", cuts), s.stored(t, id), everything)
		require.Equal(t, "the invoice is sent", slices.Contains(s.broker.Sent(), "invoice of "+id), true)
	}

	require.Equal(t, "there were many cuts", cuts > 100, true)
}

func TestAFailureInTheLastPipelineCommitsNothing(t *testing.T) {
	t.Parallel()

	for cause, sabotage := range map[string]string{
		"the event's row is gone": "ROLLBACK; BEGIN",
		"refuses":                 "ALTER TABLE {schema}.inbox_outputs ADD CONSTRAINT refuses CHECK (false) NOT VALID",
		"missing or outdated":     "ALTER TABLE {schema}.inbox_outputs DROP COLUMN stamp",
		"deferred_n_key":          "CREATE TABLE {schema}.deferred (n int UNIQUE INITIALLY DEFERRED); INSERT INTO {schema}.deferred VALUES (1), (1)",
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()

			s := newService(t, openPipelined)
			require.OK(t, s.Handle("first", s.charge))

			require.ErrorNames(t, s.Handle("second", func(ctx context.Context) error {
				tx, _ := inbox.TxFromContext(ctx)
				_, err := tx.ExecContext(ctx, strings.ReplaceAll(sabotage, "{schema}", s.Schema))

				return errors.Join(err, s.charge(ctx))
			}), cause)

			require.Equal(t, "stored", s.stored(t, "second"), nothing)
			require.Equal(t, "sent", s.broker.Sent(), []string{"invoice of first"})
			s.requireWorks(t, 3)
		})
	}
}

func TestAMigrationInvalidatesTheCachedStatements(t *testing.T) {
	t.Parallel()

	s := newService(t, openPipelined, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelRepeatableRead}))
	s.requireWorks(t, 3)

	s.direct.Exec(t, "ALTER TABLE "+s.Table("inbox")+" ADD note text, ALTER event_type TYPE varchar(500)")
	s.direct.Exec(t, "ALTER TABLE "+s.Table("inbox_outputs")+" ADD note text")
	s.requireWorks(t, 3)

	s.direct.Exec(t, "DROP TABLE "+s.Table("inbox"))

	for range 2 { // the claim fails when it runs, and then when it is prepared
		require.ErrorIs(t, s.Handle("early", s.charge), inbox.ErrNotMigrated)
	}

	require.OK(t, s.Inbox.Migrate(t.Context()))
	require.OK(t, s.Handle("early", s.charge))
	require.Equal(t, "stored", s.stored(t, "early"), everything)
}
