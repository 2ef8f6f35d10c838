package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRequestsBesideAHandlerWithTheSnapshotCheck(t *testing.T) {
	t.Parallel()

	mariaDB := testdb.OnlyMariaDB()
	if mariaDB == nil || !servers.Included(t, "mariadb") {
		return
	}

	// Before 11.8, the handler's write does not overtake the waiting request. The server reports a deadlock instead.
	besideSave := updateIsLost
	if testdb.Open(t, mariaDB[0]).Int(t, "SELECT version() < '11.8'") == 1 {
		besideSave = requestFails
	}

	for _, way := range []unlockedRead{atReadCommitted, withoutTx} {
		follow(t, []remedy{{
			name:     "a request that saves all columns, and a read " + string(way),
			sections: []string{"docs/mysql.md#mariadbs-snapshot-isolation"},
			engines:  mariaDB,
			run:      way.saveAllColumns,
			problem:  besideSave,
			want:     "the request: <nil>, invoices: 2, serializable: false",
		}, {
			name:     "a request that inserts into a gap, and a read " + string(way),
			sections: []string{"docs/mysql.md#mariadbs-snapshot-isolation"},
			engines:  mariaDB,
			run:      way.insertIntoAGap,
			problem:  requestFails,
			want:     "the request: <nil>, invoices: 3, serializable: false",
		}})
	}
}

// unlockedRead is a remedy with which a handler's read takes no lock.
type unlockedRead string

const (
	atReadCommitted unlockedRead = "at READ COMMITTED"
	withoutTx       unlockedRead = "with WithoutTx"
)

func (way unlockedRead) saveAllColumns(t *testing.T, s *shop) string {
	return way.runRequest(t, s, "SELECT version FROM customers WHERE id = 1", func(ctx context.Context) error {
		var invoices, version int

		err := s.db.QueryRowContext(ctx, "SELECT invoices, version FROM customers WHERE id = 1").Scan(&invoices, &version)
		if err != nil {
			return err
		}

		_, err = s.db.ExecContext(ctx, "UPDATE customers SET invoices = ?, version = ? WHERE id = 1"+mayWait, invoices, version+1)

		return err
	})
}

func (way unlockedRead) insertIntoAGap(t *testing.T, s *shop) string {
	return way.runRequest(t, s, "SELECT count(*) FROM items WHERE invoice = 1", func(ctx context.Context) error {
		tx, err := s.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}

		defer func() { _ = tx.Rollback() }() // fails after the commit

		for _, statement := range []string{takeInvoiceNumber, "INSERT INTO items VALUES (2, 1)" + mayWait} {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return err
			}
		}

		return tx.Commit()
	})
}

const (
	takeInvoiceNumber = "UPDATE customers SET invoices = invoices + 1 WHERE id = 1"

	// mayWait ends the request's statement that needs what the handler has read.
	mayWait = " /* may wait */"

	updateIsLost = "the request: <nil>, invoices: 1, serializable: true"
	requestFails = "the request: Error 1213, invoices: 2, serializable: true"
)

// runRequest handles two orders, each of which runs the query and then takes an invoice number. The first order meets
// three conflicts, which move a handler without the remedy to SERIALIZABLE. The request follows the second order's query.
func (way unlockedRead) runRequest(t *testing.T, s *shop, query string, request func(context.Context) error) string {
	t.Helper()

	s.db.Exec(t, "CREATE TABLE customers (id int PRIMARY KEY, invoices int, version int); INSERT INTO customers VALUES (1, 0, 0)")
	s.db.Exec(t, "CREATE TABLE items (invoice int, line int, PRIMARY KEY (invoice, line)); INSERT INTO items VALUES (1, 1)")
	s.pool = s.pool.WithSnapshotCheck(t, "ON")

	var options []inbox.Option
	if s.follows && way == atReadCommitted {
		options = append(options, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelReadCommitted}))
	}

	s.open(options...)

	var conflicts atomic.Int32

	hasRead, mayWrite := make(chan struct{}), make(chan struct{})
	pause := sync.OnceFunc(func() {
		close(hasRead)

		select {
		case <-mayWrite:
		case <-t.Context().Done():
		}
	})

	s.startCalm(func(msg *message.Message) (err error) {
		ctx, readCtx := msg.Context(), msg.Context()
		if s.follows && way == withoutTx {
			readCtx = inbox.WithoutTx(ctx)
		}

		// InnoDB ends a deadlock by failing the transaction that has written less.
		if _, err := s.repo.ExecContext(ctx, "INSERT INTO effects (event) VALUES "+strings.Repeat("('work'), ", 20)+"('work')"); err != nil {
			return err
		}

		if err := s.repo.QueryRowContext(readCtx, query).Scan(new(int)); err != nil {
			return err
		}

		if numberOf(msg) == 1 {
			pause()
		} else if conflicts.Add(1) <= 3 {
			_, err = s.db.ExecContext(t.Context(), "UPDATE customers SET version = version + 1 WHERE id = 1")
		}

		if err == nil {
			_, err = s.repo.ExecContext(ctx, takeInvoiceNumber)
		}

		return err
	})
	s.deliver(newOrder(0))

	order := newOrder(1)
	s.source <- order
	require.Await(t, "the handler's read", hasRead)

	answer := running.Go(func() error { return request(t.Context()) })

	if s.follows {
		require.Eventually(t, "the request has ended", func() bool { return len(answer) > 0 })
	} else {
		require.Eventually(t, "the request has sent its last write", func() bool {
			return s.db.Int(t, "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE '%"+mayWait+"'") > 0
		})
		s.db.AwaitLock(t, "")
	}

	close(mayWrite)
	require.Await(t, "the ack", order.Acked())

	return fmt.Sprintf("the request: %.10v, invoices: %d, serializable: %t", require.Await(t, "the request", answer),
		s.db.Int(t, "SELECT invoices FROM customers"), slices.Contains(s.warnings(), "serializable-handler"))
}
