package main

import (
	"context"
	"database/sql"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

const (
	smallPool     = 4
	readmePragmas = "?_pragma=journal_mode(wal)&_pragma=busy_timeout(5000)&_txlock=immediate"

	createWrites = `CREATE TABLE IF NOT EXISTS bench_writes (amount integer NOT NULL)`
	insertWrite  = `INSERT INTO bench_writes (amount) VALUES (4711)`
)

// webSetup is a database and a load of the group requests.
type webSetup struct {
	title     string
	consumers int // each has one message in flight
	open      func(ctx context.Context, b bench, withInbox bool, use func(webService) error) error
}

var webSetups = []webSetup{
	{"pgx pool of 4", smallPool, withPgxPoolOf(smallPool)},
	{"pgx pool of 2", smallPool, withPgxPoolOf(2)},
	{"`*sql.DB` of 4 on PostgreSQL", smallPool, withSmallSQLPool},
	{"SQLite", 1, withSQLite},
}

// webService has handlers and web requests that share a pool.
type webService struct {
	inbox *inbox.Inbox                                      // nil before the README's diff
	exec  func(ctx context.Context, statement string) error // on the pool that repositories get
}

func (s webService) migrate(ctx context.Context) error {
	if err := s.exec(ctx, createWrites); err != nil || s.inbox == nil {
		return err
	}

	return s.inbox.Migrate(ctx)
}

func withPgxPoolOf(size int32) func(context.Context, bench, bool, func(webService) error) error {
	return func(ctx context.Context, b bench, withInbox bool, use func(webService) error) error {
		return withSizedPgxPool(ctx, b, size, withInbox, use)
	}
}

func withSizedPgxPool(ctx context.Context, b bench, size int32, withInbox bool, use func(webService) error) error {
	config, err := pgxpool.ParseConfig(b.addr)
	if err != nil {
		return err
	}

	config.MaxConns = size

	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()

	var (
		s  webService
		db pgxPool = pool
	)

	if withInbox {
		if s.inbox, db, err = pgxinbox.New(pool); err != nil {
			return err
		}
	}

	s.exec = func(ctx context.Context, statement string) error {
		_, err := db.Exec(ctx, statement)

		return err
	}

	return use(s)
}

func withSmallSQLPool(_ context.Context, b bench, withInbox bool, use func(webService) error) error {
	db, err := b.open("pgx")
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(smallPool)
	db.SetMaxIdleConns(smallPool)

	return serveOn(db, inbox.Postgres, withInbox, use)
}

func withSQLite(_ context.Context, _ bench, withInbox bool, use func(webService) error) error {
	dir, err := os.MkdirTemp("", "inbox-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "shop.db")+readmePragmas)
	if err != nil {
		return err
	}
	defer db.Close()

	return serveOn(db, inbox.SQLite, withInbox, use)
}

func serveOn(db *sql.DB, dialect inbox.Dialect, withInbox bool, use func(webService) error) (err error) {
	var s webService

	if withInbox {
		if s.inbox, err = inbox.New(db, dialect); err != nil {
			return err
		}

		db = s.inbox.DB()
		defer db.Close()
	}

	s.exec = func(ctx context.Context, statement string) error { return execAll(ctx, db, statement) }

	return use(s)
}
