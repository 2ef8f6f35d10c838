package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

// The table has no unique constraint, so if the transaction ran twice for an order, there would be two rows.
const tables = `CREATE TABLE IF NOT EXISTS receipts (number INTEGER NOT NULL, charge TEXT NOT NULL, receipt TEXT NOT NULL)`

func openInbox(ctx context.Context, file string, logger watermill.LoggerAdapter) (*sql.DB, *inbox.Inbox, error) {
	db, err := sql.Open("sqlite", "file:"+(&url.URL{Path: file}).EscapedPath()+
		"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_txlock=immediate")
	if err != nil {
		return nil, nil, err
	}

	ib, err := inbox.New(db, inbox.SQLite, inbox.WithRetention(30*24*time.Hour), inbox.WithLogger(logger))
	if err == nil {
		err = ib.Migrate(ctx)
	}

	if err == nil {
		_, err = db.ExecContext(ctx, tables)
	}

	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("%s: %w", file, err), db.Close())
	}

	return db, ib, nil
}
