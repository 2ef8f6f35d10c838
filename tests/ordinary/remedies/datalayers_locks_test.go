package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheOrderOfLocksAndReads(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "locking first beside a web request",
		sections: []string{"docs/data-layers.md#locks"},
		engines:  []testdb.Engine{testdb.MySQL},
		run: func(_ *testing.T, s *shop) string {
			b := newBank(s)
			b.readsFirst = !s.follows

			return b.overlap(b.serveRequest)
		},
		problem: "conflict: true",
		want:    "conflict: false",
	}, {
		name:     "sorted locks before the first read",
		sections: []string{"docs/data-layers.md#deadlocks"},
		engines:  []testdb.Engine{testdb.MySQL, testdb.PQ},
		run: func(_ *testing.T, s *shop) string {
			b := newBank(s)
			b.readsFirst = !s.follows

			return b.overlap(b.serveEvent)
		},
		problem: "conflict: true",
		want:    "conflict: false",
	}, {
		name:     "sorted locks at SERIALIZABLE",
		sections: []string{"docs/data-layers.md#deadlocks"},
		engines:  []testdb.Engine{testdb.PQ},
		run: func(_ *testing.T, s *shop) string {
			b := newBank(s, inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable}))

			return b.overlap(b.serveEvent)
		},
		want: "conflict: true",
	}})
}

// bank has one repository method for handlers and web requests, which locks two accounts in the order of their ids.
type bank struct {
	shop       *shop
	accounts   string
	readsFirst bool

	failure atomic.Pointer[error] // the latest error of a statement
}

// newBank opens an inbox without batching, because two events in one batch could not conflict.
func newBank(s *shop, opts ...inbox.Option) *bank {
	s.t.Helper()

	accounts := s.createLayersAccounts()

	opts = append(opts, inbox.WithLogger(s.log), fixture.Consumer("billing"), fixture.Source("orders"))
	s.ib = s.pool.NewUnmigrated(s.t, opts...)
	require.OK(s.t, s.ib.Migrate(s.t.Context()))

	s.repo = s.ib.DB()
	s.t.Cleanup(func() { require.OK(s.t, s.repo.Close()) })

	return &bank{shop: s, accounts: accounts}
}

// audit calls pause after each statement.
func (b *bank) audit(ctx context.Context, pause func()) error {
	statements := []string{
		"UPDATE %s SET version = version + 1 WHERE id = 1",
		"UPDATE %s SET version = version + 1 WHERE id = 2",
		"SELECT balance FROM %s WHERE id = 2",
		"SELECT balance FROM %s WHERE id = 1",
	}
	if b.readsFirst {
		statements = []string{statements[2], statements[0], statements[1], statements[3]}

		// Without this read, the transaction would have its own snapshot, and would stay at REPEATABLE READ.
		if err := b.shop.repo.QueryRowContext(ctx, "SELECT count(*) FROM "+b.accounts+" WHERE id = 2").Scan(new(int)); err != nil {
			return err
		}
	}

	return b.shop.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
		for _, statement := range statements {
			if _, err := tx.ExecContext(ctx, fmt.Sprintf(statement, b.accounts)); err != nil {
				b.failure.Store(&err)

				return err
			}

			pause()
		}

		return nil
	})
}

func (b *bank) serveRequest(pause func()) error { return b.audit(b.shop.t.Context(), pause) }

func (b *bank) serveEvent(pause func()) error {
	return fixture.Handle(b.shop.ib, newOrder(0), func(ctx context.Context) error { return b.audit(ctx, pause) })
}

// overlap holds a handler after its first statement until the rival waits for a lock. The server chooses a deadlock's
// victim, so the result does not say which of the two has failed.
func (b *bank) overlap(rival func(pause func()) error) string {
	t := b.shop.t
	t.Helper()

	require.OK(t, b.serveEvent(func() {})) // lets the inbox choose the isolation level
	b.failure.Store(nil)

	held, release := context.WithCancel(t.Context())
	defer release()

	paused := make(chan struct{})
	pause := sync.OnceFunc(func() {
		close(paused)
		<-held.Done()
	})

	handled := running.Go(func() error { return b.serveEvent(pause) })

	require.Await(t, "the handler's first statement", paused)

	served := running.Go(func() error { return rival(func() {}) })

	b.shop.db.AwaitLock(t, "UPDATE "+b.accounts+"%")
	release()
	require.OK(t, require.Await(t, "the handler's end", handled))
	rivalErr := require.Await(t, "the rival's end", served)

	failure := b.failure.Load()

	switch {
	case failure == nil:
		require.OK(t, rivalErr)
	case b.shop.db.Engine == testdb.MySQL:
		require.ErrorNames(t, *failure, "Deadlock found")
	default:
		require.ErrorNames(t, *failure, "could not serialize")
	}

	return fmt.Sprint("conflict: ", failure != nil)
}
