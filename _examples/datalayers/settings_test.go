package datalayers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	entsql "entgo.io/ent/dialect/sql"
	"example.com/datalayers/ent"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/schema"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// stack is a data layer as its own documentation opens it, with settings that are not the defaults.
type stack struct {
	adopt recipe
	// use inserts a charge, and returns values that depend on the settings.
	use func(ctx context.Context) (string, error)
}

// recipe creates an inbox, and joins a data layer to it as the manual says.
type recipe func(t *testing.T, db database) *inbox.Inbox

// onPool is the recipe of a data layer that has a sql.DB.
func onPool(pool *sql.DB, join func(ib *inbox.Inbox)) recipe {
	return func(t *testing.T, db database) *inbox.Inbox {
		ib := newInboxOn(t, pool, db)
		join(ib)

		return ib
	}
}

const (
	inShanghai = "&TimeZone=Asia/Shanghai"
	insertOne  = "INSERT INTO charges (order_id, cents) VALUES ('4711', 995)"
)

func optionsFor(t *testing.T, db database) []inbox.Option {
	return []inbox.Option{
		inbox.WithTable(db.schema + ".inbox"), inbox.WithLogger(inboxtest.StrictLogger(t)),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }),
	}
}

func newInboxOn(t *testing.T, pool *sql.DB, db database) *inbox.Inbox {
	t.Helper()

	ib, err := inbox.New(pool, db.dialect, optionsFor(t, db)...)
	check(t, err)
	t.Cleanup(func() { check(t, errors.Join(ib.DB().Close(), pool.Close())) })

	return ib
}

func TestARecipeKeepsTheSettings(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		engine inbox.Dialect
		open   func(t *testing.T, dsn string) stack
		want   string
	}{
		"GORM":          {inbox.Postgres, gormOnPostgres, "04:00 shop_order text"},
		"GORM on MySQL": {inbox.MySQL, gormOnMySQL, "04:00 shop_order varchar(77)"},
		"sqlx":          {inbox.Postgres, sqlxStack, "Asia/Shanghai"},
		"bun":           {inbox.Postgres, bunStack, "Asia/Shanghai"},
		"ent":           {inbox.Postgres, entStack, "Asia/Shanghai, logged"},
		"pgx":           {inbox.Postgres, pgxStack, "04:00"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := newDatabase(t, c.engine)
			s := c.open(t, db.dsn)
			compare := func(ctx context.Context, when string) {
				if got, err := s.use(ctx); got != c.want || err != nil {
					t.Errorf("%s: got %q, %v; want %q", when, got, err, c.want)
				}
			}

			compare(t.Context(), "before")

			ib := s.adopt(t, db)
			compare(t.Context(), "in a web request")

			_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				compare(msg.Context(), "in a handler")

				return nil, inbox.ErrSkip
			})(message.NewMessage(watermill.NewUUID(), nil))
			check(t, err)

			if got := inboxtest.Count(t, countCharges)(db.DB); got != 2 {
				t.Errorf("%d charges, want 2: the handler's charge must be rolled back", got)
			}
		})
	}
}

func gormOnPostgres(t *testing.T, dsn string) stack {
	return gormStack(t, gormpostgres.Open(dsn+inShanghai))
}

func gormOnMySQL(t *testing.T, dsn string) stack {
	return gormStack(t, gormmysql.New(gormmysql.Config{DSN: dsn + "&parseTime=true&loc=Asia%2FShanghai", DefaultStringSize: 77}))
}

func gormStack(t *testing.T, dialector gorm.Dialector) stack {
	newConfig := func() *gorm.Config {
		return &gorm.Config{NamingStrategy: schema.NamingStrategy{TablePrefix: "shop_", SingularTable: true}}
	}

	orm, err := gorm.Open(dialector, newConfig())
	check(t, err)

	pool, err := orm.DB()
	check(t, err)

	return stack{onPool(pool, func(ib *inbox.Inbox) {
		orm, err = JoinGORM(orm, ib, newConfig())
		check(t, err)
	}), func(ctx context.Context) (string, error) {
		var noon time.Time

		err := errors.Join(
			orm.WithContext(ctx).Raw("SELECT TIMESTAMP '2026-01-01 12:00:00'").Scan(&noon).Error,
			orm.Session(&gorm.Session{Context: ctx, PrepareStmt: true, SkipDefaultTransaction: true}).Create(&gormCharge{OrderID: "4711", Cents: 995}).Error)
		text := orm.DataTypeOf(&schema.Field{DataType: schema.String})

		return fmt.Sprint(noon.UTC().Format("15:04 "), orm.NamingStrategy.TableName("Order"), " ", text), err
	}}
}

func sqlxStack(t *testing.T, dsn string) stack {
	db, err := sqlx.Connect("pgx", dsn+inShanghai)
	check(t, err)

	db.MapperFunc(strings.ToUpper)
	db = db.Unsafe()

	return stack{onPool(db.DB, func(ib *inbox.Inbox) { db.DB = ib.DB() }), func(ctx context.Context) (string, error) {
		var row struct{ Zone string }

		err := db.GetContext(ctx, &row, db.Rebind(insertOne+` RETURNING id, current_setting(?) AS "ZONE"`), "TimeZone")

		return row.Zone, err
	}}
}

func bunStack(t *testing.T, dsn string) stack {
	newDB := func(pool *sql.DB) *bun.DB { return bun.NewDB(pool, pgdialect.New(), bun.WithDiscardUnknownColumns()) }
	db := newDB(open(t, "pgx", dsn+inShanghai))

	return stack{onPool(db.DB, func(ib *inbox.Inbox) { db = newDB(ib.DB()) }), func(ctx context.Context) (string, error) {
		var row struct{ Zone string }

		err := db.NewRaw(insertOne+" RETURNING id, current_setting('TimeZone') AS zone").Scan(ctx, &row)

		return row.Zone, err
	}}
}

func entStack(t *testing.T, dsn string) stack {
	var logged string

	options := []ent.Option{ent.Debug(), ent.Log(func(...any) { logged = ", logged" })}
	driver := entsql.OpenDB("postgres", open(t, "pgx", dsn+inShanghai))
	client := ent.NewClient(append(options, ent.Driver(driver))...)

	return stack{onPool(driver.DB(), func(ib *inbox.Inbox) {
		client = ent.NewClient(append(options, ent.Driver(entsql.OpenDB(driver.Dialect(), ib.DB())))...)
	}), func(ctx context.Context) (string, error) {
		logged = ""
		createErr := client.Charge.Create().SetOrderID("4711").SetCents(995).Exec(ctx)
		zone, err := client.Charge.Query().Aggregate(func(*entsql.Selector) string { return "max(current_setting('TimeZone'))" }).String(ctx)

		return zone + logged, errors.Join(createErr, err)
	}}
}

func pgxStack(t *testing.T, dsn string) stack {
	config, err := pgxpool.ParseConfig(dsn)
	check(t, err)

	config.AfterConnect = func(_ context.Context, conn *pgx.Conn) error {
		codec := &pgtype.TimestampCodec{ScanLocation: time.FixedZone("", 8*60*60)}
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamp", OID: pgtype.TimestampOID, Codec: codec})

		return nil
	}

	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	t.Cleanup(pool.Close)

	queryRow := pool.QueryRow
	adopt := func(t *testing.T, db database) *inbox.Inbox {
		ib, joined, err := pgxinbox.New(pool, optionsFor(t, db)...)
		check(t, err)

		queryRow = joined.QueryRow

		return ib
	}

	return stack{adopt, func(ctx context.Context) (string, error) {
		var noon time.Time

		err := queryRow(ctx, insertOne+" RETURNING TIMESTAMP '2026-01-01 12:00:00'").Scan(&noon)

		return noon.UTC().Format("15:04"), err
	}}
}

// This is the remedy of the warning limit-on-db.
func TestSettingsOnThePoolApplyToWebRequests(t *testing.T) {
	t.Parallel()

	onPostgres(t, func(t *testing.T, db database) {
		const size = 9

		config, err := pgx.ParseConfig(db.dsn)
		check(t, err)

		var opened atomic.Int64

		pool := stdlib.OpenDB(*config, stdlib.OptionAfterConnect(func(context.Context, *pgx.Conn) error {
			opened.Add(1)

			return nil
		}))
		pool.SetMaxOpenConns(size)
		pool.SetMaxIdleConns(size)
		pool.SetConnMaxLifetime(time.Hour)
		pool.SetConnMaxIdleTime(time.Hour)

		orm, err := gorm.Open(gormpostgres.New(gormpostgres.Config{Conn: pool}))
		check(t, err)

		orm, err = JoinGORM(orm, newInboxOn(t, pool, db), &gorm.Config{})
		check(t, err)

		for range 20 {
			var requests sync.WaitGroup

			for range 10 {
				requests.Go(func() {
					if err := orm.Exec("SELECT pg_sleep(0.02)").Error; err != nil {
						t.Error(err)
					}
				})
			}

			requests.Wait()
		}

		if opened.Load() != size || pool.Stats().Idle != size {
			t.Errorf("200 requests have opened %d connections, of which %d are idle; want %d", opened.Load(), pool.Stats().Idle, size)
		}
	})
}

func TestAWebRequestReachesTheDriverThroughThePool(t *testing.T) {
	t.Parallel()

	onPostgres(t, func(t *testing.T, db database) {
		pool := open(t, "pgx", db.dsn)
		ib := newInboxOn(t, pool, db)

		for target, want := range map[*sql.DB]bool{ib.DB(): false, pool: true} {
			conn, err := target.Conn(t.Context())
			check(t, err)

			err = conn.Raw(func(driverConn any) error {
				pgxConn, ok := driverConn.(*stdlib.Conn)
				if !ok {
					return errors.ErrUnsupported
				}

				rows := pgx.CopyFromRows([][]any{{"4711", 995}})
				_, err := pgxConn.Conn().CopyFrom(t.Context(), pgx.Identifier{"charges"}, []string{"order_id", "cents"}, rows)

				return err
			})
			check(t, conn.Close())

			if _, isPgx := target.Driver().(*stdlib.Driver); isPgx != want || (err == nil) != want {
				t.Errorf("on the pool: %t; pgx's driver: %t; COPY: %v", want, isPgx, err)
			}
		}
	})
}
