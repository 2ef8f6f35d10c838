package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	findAccount = "SELECT count(*) FROM {accounts} WHERE id = $1"
	openAccount = "INSERT INTO {accounts} (id, balance) VALUES ($1, 0)"
)

func TestHandlerThatReadsAgain(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "lets web requests update its rows", engines: mysql, run: runCarts,
		rows: movements, want: outcome{Rows: []string{strconv.Itoa(events)}},
	})
	compare(t, comparison{
		name: "finds a row that arrives late", engines: mysql, run: runLatePayments,
		rows: sumOfFirst, want: outcome{Rows: []string{strconv.Itoa(events)}},
	})
	compare(t, comparison{
		name: "does not delay unrelated events", engines: mysql, run: runSignUps,
		rows: "SELECT count(*) FROM {accounts} WHERE id >= 10", want: outcome{Rows: []string{"3"}, Calls: 3}, repetitions: 1,
	})
}

// runCarts reads a customer (account 1) and a cart (account 2). In between, a request updates both in the opposite order.
func runCarts(t *testing.T, s *service) {
	t.Helper()

	web := newImpatientRepository(t, s.pool.tables)
	require.OK(t, web.exec(t.Context(), web, openSecond))
	s.pool.SetMaxOpenConns(3) // so that events form batches

	s.start(t, func(ctx context.Context, in *instance, _ int) error {
		if err := runSteps(ctx, in.repo, in.repo, nil, balance, bookFive); err != nil {
			return err
		}

		s.request(t.Context(), func(ctx context.Context) error {
			return runSteps(ctx, web, web, nil, begin, "UPDATE {accounts} SET balance = balance + 1 WHERE id = 2", closeFirst, end)
		})

		return errorOf(in.repo.number(ctx, in.repo, secondBalance))
	}).deliver(t, events, events)
}

// runLatePayments looks four times for a row, which arrives after the second look, and books what each look has found.
func runLatePayments(t *testing.T, s *service) {
	t.Helper()

	web := newImpatientRepository(t, s.pool.tables)
	s.pool.SetMaxOpenConns(3) // so that events form batches

	s.start(t, func(ctx context.Context, in *instance, event int) error {
		for look := range 4 {
			found, err := in.repo.number(ctx, in.repo, findAccount, 10+event)
			if err = cmp.Or(err, in.repo.exec(ctx, in.repo, book, found)); err != nil || found > 0 {
				return err
			}

			if look == 1 {
				s.request(t.Context(), func(ctx context.Context) error { return web.exec(ctx, web, openAccount, 10+event) })
			}
		}

		return nil
	}).deliver(t, events, events)
}

// runSignUps finds, calls, creates and reads as GORM does. Event 2 begins and ends during the call of event 1.
func runSignUps(t *testing.T, s *service) {
	t.Helper()

	s.start(t, func(ctx context.Context, in *instance, event int) error {
		r := in.repo
		if _, err := r.number(ctx, r, findAccount, 10+event); err != nil {
			return err
		}

		if s.call(0); event == 1 && !in.offer(ctx, 2) {
			return errStorage
		}

		return cmp.Or(
			r.transact(ctx, nil, func(tx *sql.Tx) error { return r.exec(ctx, tx, openAccount, 10+event) }),
			errorOf(r.number(ctx, r, findAccount, 10+event)))
	}).deliver(t, 2, 1)
}

func TestGoroutinesWithTransactionsAroundCalls(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "cost one repetition", engines: []testdb.Engine{testdb.PGX, testdb.MySQL}, run: runParallelCalls,
		rows: movements, want: outcome{Rows: []string{"18"}, Calls: 9}, repetitions: 3,
	})
}

// runParallelCalls handles three events with three goroutines each. The first call lasts until a second transaction has written.
func runParallelCalls(t *testing.T, s *service) {
	t.Helper()
	s.pool.tables.SetDuration(t, "Turn", time.Millisecond)

	var (
		beginning  sync.Mutex // held from a transaction's begin to its first write
		begun      int
		overlapped = make(chan struct{})
	)

	s.start(t, func(ctx context.Context, in *instance, _ int) error {
		return running.Concurrently(3, func(int) error {
			beginning.Lock()

			unlock := sync.OnceFunc(beginning.Unlock)
			defer unlock()

			return in.repo.transact(ctx, nil, func(tx *sql.Tx) error {
				err := in.repo.exec(ctx, tx, bookFive)
				if begun++; begun == 2 {
					close(overlapped)
				}

				if unlock(); err != nil {
					return err
				}

				<-overlapped
				s.call(30 * time.Millisecond)

				return in.repo.exec(ctx, tx, bookFive)
			})
		})
	}).deliver(t, 3, 1)

	if s.mode != plain {
		require.Equal(t, "logged repetitions", s.log.Count("overlapping transactions"), 1)
	}
}
