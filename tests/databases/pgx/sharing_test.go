package pgx_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// callTime is how long a handler waits for another service.
const callTime = 20 * time.Millisecond

// keepBusy calls work from several goroutines, each time with a new id, until the test ends.
func keepBusy(t *testing.T, goroutines int, work func(id string)) {
	t.Helper()

	var (
		workers sync.WaitGroup
		ids     atomic.Int64
	)

	for range goroutines {
		workers.Go(func() {
			for t.Context().Err() == nil {
				work(fmt.Sprint("busy-", ids.Add(1)))
			}
		})
	}

	t.Cleanup(workers.Wait)
}

// requireRequestsPass sends web requests on the original pool.
func (a *adopter) requireRequestsPass(t *testing.T) {
	t.Helper()

	for range 20 {
		request, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		err := a.pool.Ping(request)

		cancel()
		require.OK(t, err)
	}
}

// listen keeps one connection of the pool, as LISTEN does.
func (a *adopter) listen(t *testing.T) {
	t.Helper()

	conn, err := a.pool.Acquire(t.Context())
	require.OK(t, err)
	t.Cleanup(conn.Release)
}

func TestRequestsPassBesideABacklogOnAPoolOfTwo(t *testing.T) {
	t.Parallel()

	a, config := newShop(t)
	config.MaxConns = 2
	a.adopt(t, config)

	var calls atomic.Int32

	keepBusy(t, 8, func(id string) {
		_ = a.Handle(id, func(context.Context) error { calls.Add(1); <-time.After(callTime); return nil })
	})
	require.Eventually(t, "the backlog", func() bool { return calls.Load() > 8 })
	a.requireRequestsPass(t)
}

func TestRequestsPassBesideFourStoredBacklogs(t *testing.T) {
	t.Parallel()

	a := startShop(t)

	var calls atomic.Int32

	router := running.NewRouter(t)
	router.AddMiddleware(a.Inbox.Middleware)

	sources := make([]running.Broker, 4)
	for i := range sources {
		sources[i] = running.NewBroker()

		sub, err := a.Inbox.Subscriber("billing", sources[i], inbox.WithConcurrency(8))
		require.OK(t, err)
		router.AddConsumerHandler(fmt.Sprint("handler-", i), fmt.Sprint("topic-", i), sub, func(*message.Message) error {
			calls.Add(1)
			<-time.After(callTime)

			return nil
		})
	}

	running.Run(t, router)

	for _, source := range sources { // the backlogs keep growing, so the workers also need connections to store messages
		keepBusy(t, 4, func(id string) {
			msg := message.NewMessage(id, nil)

			select {
			case source <- msg:
			case <-t.Context().Done():
			}

			select {
			case <-msg.Acked():
			case <-t.Context().Done():
			}
		})
	}

	require.Eventually(t, "the backlogs", func() bool { return calls.Load() > 32 })
	a.requireRequestsPass(t)
}

// handleAll fails if the events take a minute, as they do if the service freezes.
func handleAll(t *testing.T, events int, handle func(i int, id string) error) {
	t.Helper()

	done := running.Go(func() error {
		return running.Concurrently(events, func(i int) error { return handle(i, fmt.Sprint("order-", i)) })
	})

	require.OK(t, require.Await(t, "the events", done))
}

func (a *adopter) readOnOriginalPool(ctx context.Context) error {
	<-time.After(time.Millisecond) // lets the other handlers begin

	return a.pool.QueryRow(ctx, "SELECT 1").Scan(new(int))
}

func TestHandlersMayReadOnTheOriginalPoolBesideAListener(t *testing.T) {
	t.Parallel()

	a := startShop(t)
	a.listen(t)

	handleAll(t, 100, func(_ int, id string) error { return a.Handle(id, a.readOnOriginalPool) })
	a.Log.RequireWarnings(t)
}

func TestFourInboxesShareOnePool(t *testing.T) {
	t.Parallel()

	a := startShop(t)

	inboxes := make([]*inbox.Inbox, 4)
	for i := range inboxes {
		ib, _, err := pgxinbox.New(a.pool, inbox.WithTable(a.DB.Inbox()), inbox.WithLogger(a.Log), fixture.Consumer(fmt.Sprint("consumer-", i)))
		require.OK(t, err)

		inboxes[i] = ib
	}

	handleAll(t, 100, func(i int, id string) error {
		return fixture.Handle(inboxes[i%4], message.NewMessage(id, nil), a.readOnOriginalPool)
	})
	a.Log.RequireWarnings(t)

	// A handler of one inbox calls another inbox, which must not wait for that handler's place.
	handleAll(t, 3, func(_ int, id string) error {
		return fixture.Handle(inboxes[0], message.NewMessage("outer "+id, nil), func(context.Context) error {
			return fixture.Handle(inboxes[1], message.NewMessage("inner "+id, nil), func(context.Context) error { return nil })
		})
	})
}

func TestQuickEventsPassAListenerAndTwoSlowHandlers(t *testing.T) {
	t.Parallel()

	a := startShop(t)
	a.listen(t)

	var slow atomic.Int32

	keepBusy(t, 2, func(id string) {
		_ = a.Handle(id, func(context.Context) error { slow.Add(1); <-t.Context().Done(); return nil })
	})
	require.Eventually(t, "both slow handlers", func() bool { return slow.Load() == 2 })

	// A wait of 5 s for each event would take minutes.
	handleAll(t, 1, func(int, string) (err error) {
		for _, id := range running.Numbered("quick-%d", 100) {
			err = cmp.Or(err, a.deliver(id))
		}

		return err
	})
}

// In strict turns, each quick event would wait for the end of a slow call, so 100 events would see 100 slow calls.
func TestQuickEventsPassAListenerAndTwoSlowBacklogs(t *testing.T) {
	t.Parallel()

	const slowCall, mostSlowCalls = time.Second, 60

	a := startShop(t)
	a.listen(t)

	var calls [2]atomic.Int32

	for i := range calls {
		ib, _, err := pgxinbox.New(a.pool, inbox.WithTable(a.DB.Inbox()), inbox.WithLogger(a.Log), fixture.Consumer(fmt.Sprint("slow-", i)))
		require.OK(t, err)

		keepBusy(t, 1, func(id string) {
			_ = fixture.Handle(ib, message.NewMessage(id, nil), func(context.Context) error {
				calls[i].Add(1)

				select {
				case <-time.After(slowCall):
				case <-t.Context().Done():
				}

				return nil
			})
		})
	}

	slowCalls := func() int32 { return calls[0].Load() + calls[1].Load() }
	require.Eventually(t, "two slow calls", func() bool { return slowCalls() >= 2 })

	for done, id := range running.Numbered("quick-%d", 100) {
		require.OK(t, a.deliver(id))

		if slowCalls() > mostSlowCalls {
			t.Fatalf("only %d quick events have finished beside %d slow calls", done+1, slowCalls())
		}
	}

	first, second := calls[0].Load(), calls[1].Load()

	keepBusy(t, 1, func(id string) { _ = a.deliver(id) })
	require.Eventually(t, "both slow handlers advance beside an endless quick backlog", func() bool {
		return calls[0].Load() >= first+2 && calls[1].Load() >= second+2
	})
}

func TestThreeSlowConsumersMayReadOnTheOriginalPoolBesideAListener(t *testing.T) {
	t.Parallel()

	a := startShop(t)
	a.listen(t)

	var calls atomic.Int32

	handleAll(t, 3, func(i int, id string) error {
		ib, _, err := pgxinbox.New(a.pool, inbox.WithTable(a.DB.Inbox()), inbox.WithLogger(a.Log), fixture.Consumer(fmt.Sprint("consumer-", i)))
		if err != nil {
			return err
		}

		return fixture.Handle(ib, message.NewMessage(id, nil), func(ctx context.Context) error {
			calls.Add(1)
			<-time.After(20 * callTime)

			return a.readOnOriginalPool(ctx)
		})
	})
	require.Equal(t, "calls", calls.Load(), 3)
}

func TestEachRequestOnABusyDBPassesThePoolsHook(t *testing.T) {
	t.Parallel()

	type shopKey struct{}

	a, config := newShop(t)
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		shop, _ := ctx.Value(shopKey{}).(string)
		_, err := conn.Exec(ctx, "SELECT set_config('app.shop', $1, false)", shop)

		return err == nil, err
	}
	a.adopt(t, config)

	handleAll(t, 200, func(_ int, shop string) error {
		var seen string

		err := a.Inbox.DB().QueryRowContext(context.WithValue(t.Context(), shopKey{}, shop), "SELECT current_setting('app.shop')").Scan(&seen)
		if err == nil && seen != shop {
			err = fmt.Errorf("the request of %s ran as %s", shop, seen)
		}

		return err
	})
}

func TestABacklogGivesUpOldConnections(t *testing.T) {
	t.Parallel()

	for name, lifetime := range map[string]time.Duration{"after Reset": time.Hour, "at MaxConnLifetime": 500 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			a, config := newShop(t)
			config.MaxConns, config.MaxConnLifetime = 2, lifetime
			a.adopt(t, config)

			var (
				backends sync.Map
				count    atomic.Int32
			)

			keepBusy(t, 8, func(id string) {
				_ = a.Handle(id, func(ctx context.Context) error {
					var pid int

					err := a.joined.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid)
					if _, isKnown := backends.LoadOrStore(pid, true); !isKnown {
						count.Add(1)
					}

					<-time.After(callTime)

					return err
				})
			})
			require.Eventually(t, "both connections", func() bool { return count.Load() >= 2 })

			if lifetime == time.Hour {
				a.pool.Reset()
			}

			require.Eventually(t, "two new connections", func() bool { return count.Load() >= 4 })
		})
	}
}

func TestAHandlersRowsCostFewAllocationsAndMayBeKept(t *testing.T) { //nolint:paralleltest // counts allocations
	const rowCount = 5000

	a := startShop(t)

	require.OK(t, a.Handle("order-1", func(ctx context.Context) (err error) {
		var first []byte

		allocations := testing.AllocsPerRun(1, func() {
			rows, _ := a.joined.Query(ctx, "SELECT n, 'name ' || n, 'note' FROM generate_series(1, $1::int) AS n", rowCount)
			defer rows.Close()

			var (
				n          int
				name, note string
			)

			for rows.Next() {
				err = errors.Join(err, rows.Scan(&n, &name, &note))

				if n == 1 {
					first = rows.RawValues()[1]
				}
			}

			err = errors.Join(err, rows.Err())
		})

		if perRow := allocations / rowCount; perRow > 6.1 {
			t.Errorf("%.1f allocations for each row", perRow)
		}

		require.Equal(t, "the kept bytes", string(first), "name 1")

		return err
	}))
}
