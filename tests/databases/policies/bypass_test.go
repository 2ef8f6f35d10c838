package policies_test

import (
	"context"
	"database/sql/driver"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// seeThrough is a [wrapper] in which the inbox and pgxinbox find the driver's connection.
type seeThrough struct{ wrapper }

func (s seeThrough) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.wrapper.Connect(ctx)
	if err != nil {
		return nil, err
	}

	return unwrappableConn{conn.(*wrappedConn)}, nil
}

type unwrappableConn struct{ *wrappedConn }

func (c unwrappableConn) Unwrap() driver.Conn { return c.fullConn }

func TestPgxinboxBypassesAWrapperOfTheDriver(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		repository repository
		signed     int
	}{
		"Inbox.DB":               {byTransaction, 1},
		"pgxinbox.Pool":          {byPgx, 0},
		"pgxinbox.TxFromContext": {byPgxTxFromContext, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newShop(t, testdb.PGX)
			s.sharePool(t, noHook)
			s.connect(t, seeThrough{wrapper{stdlib.GetPoolConnector(s.pool), moments{exec: true}, "app.tenant"}})

			ib := s.newInbox(t)
			broker, _ := startRouter(t, ib, "Middleware", c.repository(s, ib))

			msg := message.NewMessage(watermill.NewUUID(), nil)
			msg.Metadata.Set("tenant", tenants[0])
			broker.Deliver(t, msg)

			signed := s.admin.Int(t, "SELECT count(*) FROM "+s.admin.Table("accounts")+" WHERE signed <> ''")
			require.Equal(t, "signed accounts", signed, c.signed)
		})
	}
}
