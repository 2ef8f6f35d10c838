package datalayers

import (
	"database/sql"
	_ "embed"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

//go:embed billing/schema.sql
var tables string

// database belongs to one test, and has the tables of the example.
type database struct {
	*inboxtest.Env

	dialect inbox.Dialect
	dsn     string
	schema  string
}

// onEachEngine runs a test in parallel on all engines.
func onEachEngine(t *testing.T, sentence string, test func(t *testing.T, db database), opts ...inbox.Option) {
	t.Helper()

	for _, engine := range []inbox.Dialect{inbox.SQLite, inbox.Postgres, inbox.MySQL} {
		t.Run(engine.String()+": "+sentence, func(t *testing.T) {
			t.Parallel()
			test(t, newDatabase(t, engine, opts...))
		})
	}
}

// onPostgres runs a test in a subtest, so that `go test -run /sqlite` leaves it out.
func onPostgres(t *testing.T, test func(t *testing.T, db database)) {
	t.Helper()
	t.Run(inbox.Postgres.String(), func(t *testing.T) { test(t, newDatabase(t, inbox.Postgres)) })
}

func newDatabase(t *testing.T, engine inbox.Dialect, opts ...inbox.Option) database {
	t.Helper()

	db, key := database{dialect: engine}, "INTEGER PRIMARY KEY"
	name := "datalayers_" + strings.ToLower(watermill.NewShortUUID())
	db.schema = name
	opts = append(slices.Clip(opts), inbox.WithBatching(8), inbox.WithConsumer(func(*message.Message) string { return "billing" }))

	switch engine {
	case inbox.SQLite:
		db.Env = inboxtest.New(t, opts...)
	case inbox.Postgres:
		db.dsn, key = address(t, "INBOX_TEST_POSTGRES")+"&search_path="+name, "SERIAL PRIMARY KEY"
		pool := open(t, "pgx", db.dsn)
		createSchema(t, pool, name, " CASCADE")
		db.Env = inboxtest.NewWith(t, pool, engine, append(opts, inbox.WithTable(name+".inbox"))...)
	case inbox.MySQL:
		config, err := mysql.ParseDSN(address(t, "INBOX_TEST_MARIADB"))
		check(t, err)
		createSchema(t, open(t, "mysql", config.FormatDSN()), name, "")
		config.DBName, config.MultiStatements, key = name, true, key+" AUTO_INCREMENT"
		db.dsn = config.FormatDSN()
		db.Env = inboxtest.NewWith(t, open(t, "mysql", db.dsn), engine, opts...)
	}

	db.Exec(t, strings.ReplaceAll(tables, "INTEGER PRIMARY KEY", key))

	return db
}

func address(t *testing.T, variable string) string {
	t.Helper()

	dsn := os.Getenv(variable)
	if dsn == "" {
		t.Fatalf("%s is not set: run `make test_full`, or set it to the address of a server that already runs", variable)
	}

	return dsn
}

func open(t *testing.T, driverName, dsn string) *sql.DB {
	t.Helper()

	pool, err := sql.Open(driverName, dsn)
	check(t, err)
	t.Cleanup(func() { pool.Close() })

	return pool
}

func createSchema(t *testing.T, pool *sql.DB, name, dropOption string) {
	t.Helper()

	_, err := pool.Exec("CREATE SCHEMA " + name)
	check(t, err)
	t.Cleanup(func() {
		_, err := pool.Exec("DROP SCHEMA " + name + dropOption)
		check(t, err)
	})
}

func check(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}
