package inbox_test

// This file has the parts of a service that the examples in example_messages_test.go share. They are in a file of their
// own, so that pkg.go.dev shows only each example's body, and offers no playground, where the SQLite driver would be missing.

import (
	"context"
	"database/sql"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

// openSQLite returns a temporary database with the given tables, and a function that removes the database.
func openSQLite(tables string) (db *sql.DB, remove func()) {
	folder := must(os.MkdirTemp("", "example"))
	db = must(sql.Open("sqlite", filepath.Join(folder, "shop.db")+"?_pragma=journal_mode(wal)&_pragma=busy_timeout(60000)"))
	must(db.Exec(tables))

	return db, func() {
		check(db.Close())
		check(os.RemoveAll(folder))
	}
}

// newBroker returns a broker in memory. Its Publish returns when the message is acked, and it redelivers after a nack.
func newBroker() *gochannel.GoChannel {
	return gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
}

// runInBackground starts the router and the inbox. stop ends both, and waits for them.
func runInBackground(router *message.Router, ib *inbox.Inbox) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())

	var running sync.WaitGroup

	router.AddPlugin(ib.Plugin)
	running.Go(func() { check(router.Run(ctx)) })
	<-router.Running()

	return func() {
		check(router.Close())
		cancel()
		running.Wait()
	}
}

func countRows(db *sql.DB, table string) (n int) {
	check(db.QueryRow(`SELECT count(*) FROM ` + table).Scan(&n))

	return n
}

func waitUntil(condition func() bool) {
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			panic("the condition is still false after a minute")
		}
	}
}

func must[T any](value T, err error) T {
	check(err)

	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
