package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func work() error {
	<-time.After(2 * time.Millisecond)

	return nil
}

func TestTheSnapshotCheckProtectsConcurrentEvents(t *testing.T) {
	t.Parallel()

	const count = 4 * events

	for name, steps := range map[string][]string{
		"load and save": {begin, loadBalance, meanwhile, saveOneMore, end}, "load, save and read": loadSaveRead, "read and increment": readIncrement,
	} {
		for _, m := range []mode{plain, adopted, batching} {
			testdb.ForEach(t, testdb.OnlyMariaDB(), "that "+name+" "+string(m), func(t *testing.T, db *testdb.DB) {
				s := newService(t, db.WithSnapshotCheck(t, "ON"), m)
				s.retry.MaxRetries = count // each conflict follows another event's commit
				s.pool.SetMaxOpenConns(3)  // so that the waiting events form batches

				s.start(t, func(ctx context.Context, in *instance, _ int) error {
					return runSteps(ctx, in.repo, in.repo, work, steps...)
				}).deliver(t, count, events)
				require.Equal(t, "balance", db.Int(t, s.pool.sql(balance)), 100+count)
			})
		}
	}
}

// checkedWiring is a way to run a handler with the snapshot check on.
type checkedWiring string

const (
	onThePool        checkedWiring = "on the pool"
	atTheChosenLevel checkedWiring = "at the inbox's level"
	atReadCommitted  checkedWiring = "at the user's READ COMMITTED"
)

type wiredTest = func(t *testing.T, r *repository, call caller)

func forWiring(t *testing.T, name string, w checkedWiring, test wiredTest, warnings ...string) {
	t.Helper()

	testdb.ForEach(t, testdb.OnlyMariaDB(), name+" "+string(w), func(t *testing.T, db *testdb.DB) {
		r, ib, log := newJoinedRepository(t, db.WithSnapshotCheck(t, "ON"), inbox.WithBatching(1),
			inbox.WithConsumerTxOptions(string(atReadCommitted), &sql.TxOptions{Isolation: sql.LevelReadCommitted}))

		test(t, r, func(handle func(context.Context) error) error {
			if w == onThePool {
				return handle(t.Context())
			}

			return deliver(t, ib, string(w), handle)
		})
		log.RequireWarnings(t, warnings...)
	})
}

func TestARequestThatLoadsAndSavesBesideASlowHandler(t *testing.T) {
	t.Parallel()

	test := func(steps []string, fails bool) wiredTest {
		return func(t *testing.T, r *repository, call caller) {
			require.OK(t, call(func(ctx context.Context) error { return runSteps(ctx, r, r, work, steps...) })) // finds the level

			answer := make(chan error, 1)

			var once sync.Once

			send := func() {
				require.Equal(t, "SKIP LOCKED skips the row", r.tables.Lines(t, r.sql(lockFirst+" SKIP LOCKED")) == nil, fails)

				go func() { answer <- runSteps(t.Context(), r, r, nil, begin, loadBalance, saveOneMore, end) }()

				if fails {
					r.tables.AwaitLock(t, "")
				} else {
					require.Eventually(t, "the request has ended", func() bool { return len(answer) > 0 })
				}
			}
			request := func() error {
				once.Do(send)

				return nil
			}
			require.OK(t, call(func(ctx context.Context) error { return runSteps(ctx, r, r, request, steps...) }))

			err, want := require.Await(t, "the request", answer), 103
			if fails {
				want--
			}

			require.Equal(t, "the request has failed", errors.Is(err, errDeadlock) || errors.Is(err, errChangedRow), fails)
			require.Equal(t, "balance", r.tables.Int(t, r.sql(balance)), want)
		}
	}

	forWiring(t, "succeeds", onThePool, test(waitLoadSave, false))
	forWiring(t, "fails", atTheChosenLevel, test(waitLoadSave, true), serializing)
	forWiring(t, "succeeds", atReadCommitted, test(waitLockSave, false))
}

// Each conflict counts towards the consumer's throttle.
func TestTwoHandlersThatCheckAndThenInsert(t *testing.T) {
	t.Parallel()

	test := func(conflict bool) wiredTest {
		return func(t *testing.T, r *repository, call caller) {
			open := func(id int, afterCheck func() error) error {
				return call(func(ctx context.Context) error {
					return runSteps(ctx, r, r, afterCheck, begin, fmt.Sprint("SELECT count(*) FROM {accounts} WHERE id = ", id), meanwhile,
						fmt.Sprintf("INSERT INTO {accounts} (id, balance) VALUES (%d, 0)", id), end, balance, bookFive)
				})
			}
			require.OK(t, open(2, work)) // finds the level

			var checks atomic.Int32

			bothHaveChecked := make(chan struct{})

			require.OK(t, running.Concurrently(2, func(i int) error {
				return open(3+i, func() error {
					if checks.Add(1) == 2 {
						close(bothHaveChecked)
					}

					<-bothHaveChecked

					return nil
				})
			}))
			require.Equal(t, "a handler was repeated", checks.Load() > 2, conflict)
			require.Equal(t, "accounts", r.tables.Count(t, "accounts"), 4)
		}
	}

	forWiring(t, "do not conflict", onThePool, test(false))
	forWiring(t, "conflict", atTheChosenLevel, test(true), serializing)
	forWiring(t, "do not conflict", atReadCommitted, test(false))
}

// A second event takes the mutex after the first has released it, and before the first has committed.
func TestAMutexWithTheSnapshotCheck(t *testing.T) {
	t.Parallel()

	test := func(lock string, later []string, want int) wiredTest {
		return func(t *testing.T, r *repository, call caller) {
			var mu sync.Mutex

			charge := func(ctx context.Context) error {
				mu.Lock()
				defer mu.Unlock()

				if lock != "" {
					if err := r.exec(ctx, r, lock); err != nil {
						return err
					}
				}

				n, err := r.number(ctx, r, balance)

				return cmp.Or(err, r.exec(ctx, r, saveBalance, n+1))
			}
			handle := func(ctx context.Context) error { return cmp.Or(charge(ctx), runSteps(ctx, r, r, nil, later...)) }
			require.OK(t, call(handle)) // finds the level

			second := make(chan error, 1)

			require.OK(t, call(func(ctx context.Context) error {
				err := handle(ctx)

				go func() { second <- call(handle) }()

				if _, inTx := inbox.EventFromContext(ctx); inTx {
					r.tables.AwaitLock(t, "")
				}

				return err
			}))
			require.OK(t, require.Await(t, "the second event", second))
			require.Equal(t, "balance", r.tables.Int(t, r.sql(balance)), want)
		}
	}

	laterRead := []string{anyRow, bookFive}

	forWiring(t, "and a later read is right", onThePool, test("", laterRead, 103))
	forWiring(t, "is right", atTheChosenLevel, test("", nil, 103))
	forWiring(t, "and a later read loses an update", atTheChosenLevel, test("", laterRead, 102))
	forWiring(t, "and a row lock is right", atTheChosenLevel, test("UPDATE {accounts} SET version = version + 1 WHERE id = 1", laterRead, 103))
}
