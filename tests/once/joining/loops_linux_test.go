//go:build !sharedservers

package joining_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// BenchmarkTransactionLoop compares PostgreSQL's processor time for a loop in a handler with the same loop on a pool. It reads
// /proc, so the server must run on this machine.
func BenchmarkTransactionLoop(b *testing.B) {
	const insert, update = "INSERT INTO children (parent) VALUES (1)", "UPDATE parents SET children = children + 1 WHERE id = 1"

	repeat := func(n int, statements ...string) []string { return slices.Repeat(statements, n) }

	for _, c := range []struct {
		name       string
		statements []string
		perTx      int // statements in each transaction; 0 for no transactions
	}{
		{"each_in_a_transaction/500", repeat(500, insert, update), 1},
		{"each_in_a_transaction/5000", repeat(5000, insert, update), 1},
		{"one_transaction/5000", repeat(5000, insert, update), 10_000},
		{"one_update/5000", append(repeat(5000, insert), update), 1},
		{"plain_inserts/10000", repeat(10_000, insert), 0},
	} {
		b.Run(c.name, func(b *testing.B) {
			var onPool, inHandler time.Duration

			for b.Loop() {
				onPool += timeOfServer(b, func(s *fixture.Service) error { return runLoop(b.Context(), s.DB.DB, c.statements, c.perTx) })
				inHandler += timeOfServer(b, func(s *fixture.Service) error {
					return s.Handle("import", func(ctx context.Context) error { return runLoop(ctx, s.Inbox.DB(), c.statements, c.perTx) })
				})
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(onPool.Seconds()/float64(b.N), "pool-s")
			b.ReportMetric(inHandler.Seconds()/float64(b.N), "handler-s")
			b.ReportMetric(inHandler.Seconds()/onPool.Seconds(), "ratio")
		})
	}
}

func runLoop(ctx context.Context, db *sql.DB, statements []string, perTx int) error {
	if perTx == 0 {
		return execEach(ctx, db, statements)
	}

	for group := range slices.Chunk(statements, perTx) {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}

		if err := errors.Join(execEach(ctx, tx, group), tx.Commit()); err != nil {
			return err
		}
	}

	return nil
}

func execEach(ctx context.Context, target testdb.Execer, statements []string) error {
	for _, statement := range statements {
		if _, err := target.ExecContext(ctx, statement); err != nil {
			return err
		}
	}

	return nil
}

// timeOfServer runs work on new tables and one connection, and returns the processor time of that connection's server process.
func timeOfServer(b *testing.B, work func(s *fixture.Service) error) time.Duration {
	b.Helper()

	db := testdb.Open(b, testdb.PGX)
	db.SetMaxOpenConns(1)
	db.Exec(b, "SET search_path = "+db.Schema)
	db.Exec(b, "CREATE TABLE parents (id int PRIMARY KEY, children int NOT NULL)")
	db.Exec(b, "CREATE TABLE children (id serial PRIMARY KEY, parent int NOT NULL REFERENCES parents)")
	db.Exec(b, "INSERT INTO parents VALUES (1, 0)")

	s := fixture.New(b, db, fixture.Consumer("billing"))
	defer s.Inbox.DB().Close()

	path := fmt.Sprintf("/proc/%d/stat", db.Int(b, "SELECT pg_backend_pid()"))
	used := func() time.Duration {
		const tick = 10 * time.Millisecond

		stat, err := os.ReadFile(path)
		require.OK(b, err)

		var user, system time.Duration

		_, afterName, _ := strings.Cut(string(stat), ") ")
		_, err = fmt.Sscan(strings.Join(strings.Fields(afterName)[11:13], " "), &user, &system)
		require.OK(b, err)

		return (user + system) * tick
	}

	before := used()

	require.OK(b, work(s))

	return used() - before
}
