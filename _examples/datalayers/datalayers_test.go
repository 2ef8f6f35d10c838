package datalayers

import (
	"context"
	"database/sql"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"example.com/datalayers/billing"
	"example.com/datalayers/ent"
	"example.com/datalayers/pgbilling"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jmoiron/sqlx"
	gormsqlite "github.com/libtnb/sqlite"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/mysqldialect"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/dialect/sqlitedialect"
	"github.com/uptrace/bun/schema"
	"go.uber.org/goleak"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

func TestMain(m *testing.M) {
	// GORM never stops the goroutine of its statement cache.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"))
}

// layers opens each library on the inbox's DB, and returns its handler.
func layers(t *testing.T, db database) map[string]message.NoPublishHandlerFunc {
	t.Helper()

	joined := db.Inbox.DB()
	bunDialect := map[inbox.Dialect]schema.Dialect{inbox.SQLite: sqlitedialect.New(), inbox.Postgres: pgdialect.New(), inbox.MySQL: mysqldialect.New()}
	handlers := map[string]message.NoPublishHandlerFunc{
		"sqlx": ChargeWithSqlx(sqlx.NewDb(joined, db.dialect.String())),
		"ent":  ChargeWithEnt(openEnt(db)),
		"bun":  ChargeWithBun(bun.NewDB(joined, bunDialect[db.dialect])),
		"gorm": ChargeWithGORM(openGORM(t, db)),
	}

	if db.dialect != inbox.Postgres { // these have question marks as placeholders
		handlers["sql"], handlers["sqlc"] = ChargeWithSQL(joined), ChargeWithSqlc(billing.New(joined))

		return handlers
	}

	pool, err := pgxpool.New(t.Context(), db.dsn)
	check(t, err)
	t.Cleanup(pool.Close)

	handlers["sqlc"] = ChargeWithPgxPool(pgbilling.New(pgxinbox.NewPool(db.Inbox, pool)))
	handlers["pgx"], handlers["pgx with COPY"] = ChargeWithPgx, ChargeManyWithPgx

	return handlers
}

func openEnt(db database) *ent.Client {
	name := map[inbox.Dialect]string{inbox.SQLite: dialect.SQLite, inbox.Postgres: dialect.Postgres, inbox.MySQL: dialect.MySQL}[db.dialect]

	return ent.NewClient(ent.Driver(entsql.OpenDB(name, db.Inbox.DB())))
}

func openGORM(t *testing.T, db database) *gorm.DB {
	t.Helper()

	opened, err := gorm.Open(map[inbox.Dialect]gorm.Dialector{
		inbox.SQLite:   gormsqlite.New(gormsqlite.Config{Conn: db.Inbox.DB()}),
		inbox.Postgres: gormpostgres.New(gormpostgres.Config{Conn: db.Inbox.DB()}),
		inbox.MySQL:    gormmysql.New(gormmysql.Config{Conn: db.Inbox.DB()}),
	}[db.dialect], &gorm.Config{Logger: logger.Discard})
	check(t, err)

	return opened
}

const countCharges = `SELECT count(*) FROM charges WHERE order_id = '4711' AND cents = 995`

func TestEveryLayer(t *testing.T) {
	t.Parallel()

	for sentence, test := range map[string]func(t *testing.T, db database, charge message.NoPublishHandlerFunc) (charges int){
		"charges once, whichever statement fails": func(t *testing.T, db database, charge message.NoPublishHandlerFunc) int {
			inboxtest.RequireOnce(t, db.Env, charge, newOrder(), inboxtest.Count(t, countCharges))

			return 1
		},
		"charges once in batches": chargeInBatches,
	} {
		testAll := func(t *testing.T, db database, handlers map[string]message.NoPublishHandlerFunc) {
			want := 0

			for layer, charge := range handlers {
				t.Log(layer)

				want += test(t, db, charge)
				if got := inboxtest.Count(t, countCharges)(db.DB); got != want {
					t.Fatalf("%d charges, want %d", got, want)
				}
			}
		}

		onEachEngine(t, sentence, func(t *testing.T, db database) { testAll(t, db, layers(t, db)) })
		onEachEngine(t, sentence+" without the context", func(t *testing.T, db database) {
			testAll(t, db, layersWithoutContext(t, db))
		}, inbox.WithAutoJoin())
	}
}

// layersWithoutContext hides the message's context from each library, and adds the common calls that take no context.
func layersWithoutContext(t *testing.T, db database) map[string]message.NoPublishHandlerFunc {
	t.Helper()

	const insert = `INSERT INTO charges (order_id, cents) VALUES ('4711', 995)`

	orm, extended := openGORM(t, db), sqlx.NewDb(db.Inbox.DB(), db.dialect.String())
	handlers := map[string]message.NoPublishHandlerFunc{
		"gorm without WithContext": func(*message.Message) error { return orm.Create(&gormCharge{OrderID: "4711", Cents: 995}).Error },
		"sqlx with Beginx": func(*message.Message) error {
			tx, err := extended.Beginx()
			if err != nil {
				return err
			}
			defer tx.Rollback() //nolint:errcheck // does nothing after the commit

			if _, err := tx.Exec(insert); err != nil {
				return err
			}

			return tx.Commit()
		},
	}

	for layer, charge := range layers(t, db) {
		if !strings.HasPrefix(layer, "pgx") { // these take the transaction from the context
			handlers[layer] = func(msg *message.Message) error { return charge(msg.Copy()) }
		}
	}

	return handlers
}

// chargeInBatches delivers bursts of orders until some share a transaction. One order of each burst fails after its work.
func chargeInBatches(t *testing.T, db database, charge message.NoPublishHandlerFunc) (charges int) {
	const burst = 24

	var (
		transactions sync.Map
		shared       atomic.Bool
	)

	handler := db.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := inbox.TxFromContext(msg.Context())
		if _, known := transactions.LoadOrStore(tx, true); known {
			inbox.AfterCommit(msg.Context(), func(context.Context) { shared.Store(true) })
		}

		if err := charge(msg); err != nil || msg.Metadata.Get("n") != "9" {
			return nil, err
		}

		return nil, errAfterWork
	})

	for ; !shared.Load() && !t.Failed(); charges += burst - 1 {
		var all sync.WaitGroup

		for n := range burst {
			msg := newOrder()
			msg.Metadata.Set("n", strconv.Itoa(n))
			all.Go(func() {
				if _, err := handler(msg); err != nil && !errors.Is(err, errAfterWork) {
					t.Error(err)
				}
			})
		}

		all.Wait()
	}

	return charges
}

var errAfterWork = errors.New("failed after the work")

func TestARefusalNamesTheCallerOfGeneratedCode(t *testing.T) {
	t.Parallel()

	for generator, write := range map[string]func(db *sql.DB) error{
		"sqlc": func(db *sql.DB) error {
			return billing.New(db).CreateCharge(context.Background(), billing.CreateChargeParams{OrderID: "1"})
		},
		"ent": func(db *sql.DB) error {
			client := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.SQLite, db)))
			_, err := client.Charge.Delete().Exec(context.Background())

			return err
		},
	} {
		db := newDatabase(t, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{}), inbox.WithConsumer(func(*message.Message) string { return "billing" }))

		_, err := db.Inbox.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, write(db.Inbox.DB()) })(newOrder())
		if !errors.Is(err, inbox.ErrRefused) || !regexp.MustCompile(` at \S*datalayers_test.go:\d+ lacks `).MatchString(err.Error()) {
			t.Errorf("%s: got %v, want a refusal that names only this file", generator, err)
		}
	}
}

func TestGORM(t *testing.T) {
	t.Parallel()

	onEachEngine(t, "nests transactions and prepares statements, with and without a handler", func(t *testing.T, db database) {
		prepared := openGORM(t, db).Session(&gorm.Session{PrepareStmt: true})
		handler := func(msg *message.Message) error {
			return prepared.WithContext(msg.Context()).Transaction(func(tx *gorm.DB) error {
				_ = tx.Transaction(func(tx *gorm.DB) error { return errors.Join(ChargeWithGORM(tx)(msg), errAfterWork) })

				return ChargeWithGORM(tx)(msg)
			})
		}

		_, err := inboxtest.Deliver(t, db.Env, handler, newOrder())
		check(t, errors.Join(err, handler(newOrder())))

		if got := inboxtest.Count(t, countCharges)(db.DB); got != 2 {
			t.Errorf("%d charges, want 2", got)
		}
	})
}

func newOrder() *message.Message {
	return message.NewMessage(watermill.NewUUID(), []byte(`{"order_id": "4711", "amount_cents": 995}`))
}
