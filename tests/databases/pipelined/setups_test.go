package pipelined_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/XSAM/otelsql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jackc/pgx/v5/tracelog"
	"github.com/lib/pq"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestEachQueryMode(t *testing.T) {
	t.Parallel()

	for mode, roundTrips := range map[pgx.QueryExecMode]int{
		pgx.QueryExecModeCacheStatement: 3, pgx.QueryExecModeCacheDescribe: 3, pgx.QueryExecModeExec: 3,
		pgx.QueryExecModeSimpleProtocol: 3, pgx.QueryExecModeDescribeExec: 6,
	} {
		for name, opts := range map[string][]inbox.Option{"prepared": nil, "unprepared": {inbox.WithoutPreparedStatements()}} {
			t.Run(mode.String()+"/"+name, func(t *testing.T) {
				t.Parallel()

				newService(t, func(t *testing.T, config *pgx.ConnConfig) *sql.DB {
					config.DefaultQueryExecMode = mode

					return openPipelined(t, config)
				}, opts...).requireWorks(t, roundTrips)
			})
		}
	}
}

func TestEachIsolationLevel(t *testing.T) {
	t.Parallel()

	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()

			s := newService(t, openPipelined, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: level}))
			s.requireWorks(t, 3)

			var got string

			require.OK(t, s.Handle("asks", func(ctx context.Context) error {
				return s.Inbox.DB().QueryRowContext(ctx, "SHOW transaction_isolation").Scan(&got)
			}))
			require.Equal(t, "the level", got, strings.ToLower(level.String()))
		})
	}
}

func TestAddHandler(t *testing.T) {
	t.Parallel()

	keyed := []inbox.SubscriberOption{inbox.WithStoreOnFailure(), inbox.WithOrderingKey(func(*message.Message) string { return "ann" })}

	for name, opts := range map[string][]inbox.SubscriberOption{"without order": {inbox.WithoutOrder()}, "with an ordering key": keyed} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, openPipelined)
			orders := fixture.Serve(t, s.Inbox, func(msg *message.Message) error { return s.charge(msg.Context()) }, opts...)

			require.Eventually(t, "an event takes three round trips", func() bool { // the subscription's start has its own
				return s.roundTrips(func(id string) { orders.DeliverIDs(t, id) }) == 3
			})
		})
	}
}

// This is the manual's wiring without pgxinbox.New, which tests/databases/pgx covers.
func TestAPgxPoolByHand(t *testing.T) {
	t.Parallel()

	var pool *pgxpool.Pool

	s := newService(t, func(t *testing.T, config *pgx.ConnConfig) *sql.DB {
		var err error

		pool, err = pgxpool.New(t.Context(), config.ConnString())
		require.OK(t, err)
		t.Cleanup(pool.Close)

		db := sql.OpenDB(pgxinbox.Pipelined(stdlib.GetPoolConnector(pool)))
		db.SetMaxIdleConns(0)
		db.SetMaxOpenConns(int(pool.Config().MaxConns) - 1)

		return db
	}, inbox.WithoutPreparedStatements())
	s.requireWorks(t, 3)

	require.Equal(t, "round trips through NewPool", s.roundTrips(func(id string) {
		require.OK(t, s.Handle(id, func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, pgxinbox.NewPool(s.Inbox, pool), func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, s.InsertEffect(), id)

				return err
			})
		}))
	}), 3)
}

func TestOtelsqlAroundTheConnector(t *testing.T) {
	t.Parallel()

	s := newService(t, func(_ *testing.T, config *pgx.ConnConfig) *sql.DB {
		return otelsql.OpenDB(pgxinbox.Pipelined(stdlib.GetConnector(*config)))
	})
	s.requireWorks(t, 3)

	require.OK(t, s.Handle("pgx", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		_, err := tx.Exec(ctx, s.InsertEffect(), "pgx")

		return err
	}))
}

func TestATracerSeesEachStatement(t *testing.T) {
	t.Parallel()

	var traced []string

	s := newService(t, func(t *testing.T, config *pgx.ConnConfig) *sql.DB {
		log := func(_ context.Context, _ tracelog.LogLevel, step string, data map[string]any) {
			if statement, ok := data["sql"].(string); ok && step != "Prepare" {
				traced = append(traced, step+" "+strings.Fields(statement)[0])
			}
		}
		config.Tracer = &tracelog.TraceLog{Logger: tracelog.LoggerFunc(log), LogLevel: tracelog.LogLevelInfo}

		return openPipelined(t, config)
	})
	require.OK(t, s.Handle("first", s.charge))

	traced = nil

	require.OK(t, s.Handle("second", s.charge))
	require.Equal(t, "an event", traced, []string{
		"BatchQuery begin", "BatchQuery INSERT", "BatchQuery SAVEPOINT", "Query INSERT", "BatchQuery INSERT", "BatchQuery commit",
	})

	traced = nil

	require.OK(t, s.charge(t.Context()))
	require.Equal(t, "a web request", traced, []string{"Query begin", "Query INSERT", "Query commit"})
}

func TestRawConnections(t *testing.T) {
	t.Parallel()

	s := newService(t, openPipelined)

	conn, err := s.Conn(t.Context())
	require.OK(t, err)

	defer conn.Close()

	require.OK(t, conn.Raw(func(c any) error { return c.(interface{ Conn() *pgx.Conn }).Conn().Ping(t.Context()) }))
	require.OK(t, s.Handle("raw", func(ctx context.Context) error {
		return inbox.Raw(ctx, func(c any) error { return c.(*stdlib.Conn).Ping(ctx) })
	}))
}

func TestAnotherDriverIsRefused(t *testing.T) {
	t.Parallel()

	connector, err := pq.NewConnector(servers.Addr(t, "postgres"))
	require.OK(t, err)

	db := sql.OpenDB(pgxinbox.Pipelined(connector))
	defer db.Close()

	require.ErrorNames(t, db.PingContext(t.Context()), "pq.conn", "pgx/v5/stdlib")
}

func TestGORMKeepsItsTimeZone(t *testing.T) {
	t.Parallel()

	dsn := servers.Addr(t, "postgres") + "&TimeZone=Asia/Shanghai"
	readNoon := func(orm *gorm.DB, err error) string {
		require.OK(t, err)

		pool, err := orm.DB()
		require.OK(t, err)

		defer pool.Close()

		var plain, zoned time.Time

		require.OK(t, orm.Raw("SELECT timestamp '2026-01-01 12:00', timestamptz '2026-01-01 12:00'").Row().Scan(&plain, &zoned))

		return plain.UTC().Format("15:04 ") + zoned.UTC().Format("15:04")
	}

	require.Equal(t, "on GORM's own pool", readNoon(gorm.Open(postgres.Open(dsn))), "04:00 04:00")
	require.Equal(t, "on the connector", readNoon(openGORM(dsn)), "04:00 04:00")
	require.Equal(t, "in lower case", readNoon(openGORM(strings.Replace(dsn, "TimeZone", "timezone", 1))), "04:00 04:00")
}
