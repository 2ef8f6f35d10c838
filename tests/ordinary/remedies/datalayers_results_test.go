package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCallsThatLockAReusedConnection(t *testing.T) {
	t.Parallel()

	const blocked, served = "deposits: 1, the request gave up: true", "deposits: 2, the request gave up: false"

	follow(t, []remedy{{
		name:    "reading a result before Commit",
		page:    "docs/data-layers.md",
		quotes:  []string{"Write in a transaction of `BeginTx`, and read the result before `Commit`."},
		run:     readResultBeforeCommit,
		problem: blocked,
		want:    served,
	}, {
		name:    "reading a result of WithoutTx before Commit",
		page:    "docs/data-layers.md",
		quotes:  []string{"Statements with `WithoutTx`."},
		engines: []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:     readDetachedResultBeforeCommit,
		problem: blocked,
		want:    served,
	}, {
		name:    "preparing on a transaction",
		page:    "docs/data-layers.md",
		quotes:  []string{"Prepare the statement on a transaction of `BeginTx`"},
		run:     prepareOnTransaction,
		problem: blocked,
		want:    served,
	}, {
		name:   "keeping a statement open",
		page:   "docs/data-layers.md",
		quotes: []string{"or keep it open."},
		run:    keepStatementOpen,
		want:   served,
	}})
}

func readResultBeforeCommit(_ *testing.T, s *shop) string {
	a := newContendedAccount(s)
	a.prepareAtStartUp() // any open statement keeps the handler's virtual connection in the pool

	return a.run(a.countChangedRows(a.deposit))
}

func readDetachedResultBeforeCommit(_ *testing.T, s *shop) string {
	a := newContendedAccount(s)
	audit := a.countChangedRows(s.db.InsertEffect(), "attempt")

	return a.run(func(ctx context.Context) error {
		if _, err := s.repo.ExecContext(ctx, a.deposit); err != nil {
			return err
		}

		return audit(inbox.WithoutTx(ctx))
	})
}

func prepareOnTransaction(_ *testing.T, s *shop) string {
	a := newContendedAccount(s)

	return a.run(a.inTxIfFollowed(func(ctx context.Context, db statementRunner) error {
		stmt, err := db.PrepareContext(ctx, a.deposit)
		if err != nil {
			return err
		}
		defer stmt.Close()

		_, err = stmt.ExecContext(ctx)
		a.admitRequest()

		return err
	}))
}

func keepStatementOpen(_ *testing.T, s *shop) string {
	a := newContendedAccount(s)
	stmt := a.prepareAtStartUp()

	return a.run(func(ctx context.Context) error {
		_, err := stmt.ExecContext(ctx)
		a.admitRequest()

		return err
	})
}

// statementRunner is a pool or a transaction.
type statementRunner interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// contendedAccount is a row to which a handler and a web request each make one deposit.
type contendedAccount struct {
	shop           *shop
	table, deposit string
	request        chan error // nil until the request begins
}

func newContendedAccount(s *shop) *contendedAccount {
	table := s.createLayersAccounts()
	s.open()

	return &contendedAccount{shop: s, table: table, deposit: "UPDATE " + table + " SET balance = balance + 1 WHERE id = 1"}
}

func (a *contendedAccount) prepareAtStartUp() *sql.Stmt {
	t := a.shop.t

	stmt, err := a.shop.repo.PrepareContext(t.Context(), a.deposit)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, stmt.Close()) })

	return stmt
}

func (a *contendedAccount) inTxIfFollowed(write func(context.Context, statementRunner) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if !a.shop.follows {
			return write(ctx, a.shop.repo)
		}

		return a.shop.inLayersTx(ctx, nil, func(tx *sql.Tx) error { return write(ctx, tx) })
	}
}

// countChangedRows returns a repository method that admits the request between a write and its RowsAffected.
func (a *contendedAccount) countChangedRows(query string, args ...any) func(context.Context) error {
	return a.inTxIfFollowed(func(ctx context.Context, db statementRunner) error {
		result, err := db.ExecContext(ctx, query, args...)
		if err != nil {
			return err
		}

		a.admitRequest()

		_, err = result.RowsAffected()

		return err
	})
}

// admitRequest begins the request in the handler's first attempt, and returns when the request waits for the row.
// Without the remedy, the request soon gives up, which ends the deadlock.
func (a *contendedAccount) admitRequest() {
	if a.request != nil {
		return
	}

	s := a.shop
	ctx, giveUp := context.WithCancel(s.t.Context())
	a.request = make(chan error, 1)

	go func() {
		defer giveUp()

		_, err := s.repo.ExecContext(ctx, a.deposit)
		a.request <- err
	}()

	if s.db.Engine == testdb.SQLite { // which does not show its waiters
		require.Eventually(s.t, "the request has a connection", func() bool { return s.pool.Stats().InUse > 1 })
	} else {
		s.db.AwaitLock(s.t, a.deposit)
	}

	if !s.follows {
		time.AfterFunc(500*time.Millisecond, giveUp)
	}
}

// run delivers one order twice.
func (a *contendedAccount) run(handle func(context.Context) error) string {
	s := a.shop
	s.start(func(msg *message.Message) error { return handle(msg.Context()) })

	order := newOrder(0)
	s.deliver(order)
	s.deliver(order)

	err := require.Await(s.t, "the request's end", a.request)

	return fmt.Sprintf("deposits: %d, the request gave up: %t", s.db.Int(s.t, "SELECT max(balance) FROM "+a.table), err != nil)
}
