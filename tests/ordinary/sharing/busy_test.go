package sharing_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var duration = flag.Duration("duration", 0, "how long TestABusyService repeats its cases on each engine, with more events")

const (
	webClients = 4
	hotRows    = 4
	roomyPool  = inFlight + 2*webClients
	fullPool   = 6

	depositOne = "UPDATE {wallets} SET deposits = deposits + 1 WHERE id = $1"
)

var busyOperations = append([]operation{{
	name: "deposit", invariant: "no wallet is negative",
	run: func(ctx context.Context, r repository, e event) error {
		return errorOf(r.exec(ctx, depositOne, e.customer))
	},
	violations: "SELECT count(*) FROM {wallets} WHERE deposits < 0", effects: "SELECT sum(deposits) FROM {wallets}",
}}, operations...)

// exception is a harm that the manual admits.
type exception struct {
	page, sentence string
	deadlocks      bool // otherwise only the handlers in flight are repeated, once
}

var changesLevel = exception{"mysql.md", "So the inbox rolls the handler back, and runs it at another level", false}

// exceptionsOnMySQL lists all exceptions, by operation. PostgreSQL has none.
var exceptionsOnMySQL = map[string]exception{
	"order":   changesLevel,
	"count":   changesLevel,
	"visit":   changesLevel,
	"comment": {"mysql.md", "Inserting a child row and then updating its parent can [deadlock]", true},
	"bonus":   {"data-layers.md", "A handler keeps its locks until the event commits, so code that never deadlocks on a pool can deadlock here.", true},

	"count with the snapshot check": {"mysql.md", "or locks that row optimistically", true},
}

func TestTheManualStatesEachException(t *testing.T) {
	t.Parallel()

	for name, e := range exceptionsOnMySQL {
		page, err := os.ReadFile("../../../docs/" + e.page)
		require.OK(t, err)
		require.Equal(t, "the sentence for "+name, strings.Contains(strings.Join(strings.Fields(string(page)), " "), e.sentence), true)
	}
}

// Handlers and web requests use the same repository. Where the pool has none, the README's service has no failed request, no
// repeated handler and no warning. A rescue by the deadlock watch would cause the last two.
func TestABusyService(t *testing.T) {
	t.Parallel()

	sampled := make(map[testdb.Engine][]string)

	for name := range ways {
		for _, engine := range testdb.Sample(t, name, testdb.Servers...) {
			sampled[engine] = append(sampled[engine], name)
		}
	}

	for engine, names := range sampled {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()

			for began, again := time.Now(), true; again; again = time.Since(began) < *duration && !t.Failed() {
				testWays(t, engine, names)
			}
		})
	}
}

func testWays(t *testing.T, engine testdb.Engine, names []string) {
	for _, name := range names {
		w := ways[name]

		t.Run(name+"/on the pool", func(t *testing.T) { testBusyPool(t, testdb.Open(t, engine), w) })

		for _, size := range []int{roomyPool, fullPool} {
			for form, opts := range forms {
				if isSampled := (size == fullPool) == (opts == nil); !isSampled && running.SamplesEngines() {
					continue
				}

				t.Run(fmt.Sprintf("%s/with %d connections and %s", name, size, form), func(t *testing.T) {
					testBusyInbox(t, testdb.Open(t, engine), w, size, opts...)
				})
			}
		}
	}
}

// forms are the two ways in which the inbox ends a deadlock outside the database.
var forms = map[string][]inbox.Option{"the deadlock watch": nil, "WithTxTimeout": {inbox.WithTxTimeout(40 * time.Second)}}

func exceptionFor(t *testing.T, db *testdb.DB, op operation) (e exception, found bool) {
	if op.name == "count" && db.HasSnapshotCheck(t) {
		op.name += " with the snapshot check"
	}

	if db.Engine.Dialect == inbox.MySQL {
		e, found = exceptionsOnMySQL[op.name]
	}

	return e, found
}

func setPoolSize(db *testdb.DB, size int) {
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
}

func testBusyPool(t *testing.T, db *testdb.DB, w way) {
	setPoolSize(db, roomyPool)

	load, r := newBusyLoad(), createTables(t, db).sending(t, db.DB, w)

	for _, op := range busyOperations {
		deadlocks := load.run(t, op, r, r.run)
		if e, _ := exceptionFor(t, db, op); !e.deadlocks {
			require.Equal(t, op.name+": requests that have deadlocked", deadlocks, 0)
		}
	}

	load.checkInvariants(t, r)
}

func testBusyInbox(t *testing.T, db *testdb.DB, w way, poolSize int, opts ...inbox.Option) {
	setPoolSize(db, poolSize)

	var (
		shop    = fixture.NewShop(t, db, append(opts, inbox.WithBatching(1))...)
		load    = newBusyLoad()
		r       = createTables(t, db).sending(t, shop.Inbox.DB(), w)
		brokers = make(map[string]running.Broker)
		calls   atomic.Int64
	)

	for _, op := range busyOperations {
		brokers[op.name] = running.NewBroker()
		shop.Router.AddConsumerHandler(op.name, op.name, brokers[op.name], func(msg *message.Message) error {
			calls.Add(1)

			id, err := strconv.Atoi(msg.UUID)
			if err != nil {
				return err
			}

			return r.run(msg.Context(), load.events[id])
		})
	}

	running.Run(t, shop.Router)

	for _, op := range busyOperations {
		var handled atomic.Int64

		earlierWarnings := len(shop.Log.Errors())
		deadlocks := load.run(t, op, r, func(ctx context.Context, e event) error {
			handled.Add(1)

			return deliverOnce(ctx, brokers[op.name], e)
		})
		repeated := calls.Swap(0) - handled.Load()

		e, isException := exceptionFor(t, db, op)
		if e.deadlocks {
			continue
		}

		if isException {
			repeated = max(repeated-inFlight, 0)
		}

		require.Equal(t, op.name+": requests that have deadlocked", deadlocks, 0)
		require.Equal(t, op.name+": repeated handlers", repeated, 0)
		require.Equal(t, op.name+": warnings", fmt.Sprint(shop.Log.Errors()[earlierWarnings:]), "[]")
	}

	require.Equal(t, "a rescue by the deadlock watch", strings.Contains(fmt.Sprint(shop.Log.Errors()), "blocking-handler"), false)
	require.Equal(t, "poisoned", running.UUIDs(shop.Poisoned()), nil)
	load.checkInvariants(t, r)
}

func deliverOnce(ctx context.Context, broker running.Broker, e event) error {
	msg := message.NewMessage(strconv.Itoa(e.id), nil)
	broker <- msg

	select {
	case <-msg.Acked():
		return nil
	case <-msg.Nacked():
		return fmt.Errorf("event %d was nacked", e.id)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// busyLoad has events and requests for each operation. All events and most requests use the hot rows.
type busyLoad struct{ workload }

func newBusyLoad() (load busyLoad) {
	perOperation := inFlight + webClients
	if *duration > 0 {
		perOperation *= 20
	}

	for _, op := range busyOperations {
		for i := range perOperation {
			e := event{id: len(load.events), customer: i % hotRows, path: path{op}, isRequest: i%5 == 0, choice: uint(i + 1)}
			if isUnrelated := i%15 == 0; isUnrelated {
				e.customer = hotRows + i%(customers-hotRows)
			}

			load.events = append(load.events, e)
		}
	}

	return load
}

// run passes an operation's events to handle, while the web clients send its requests. Nothing may fail, but requests repeat after
// a deadlock.
func (load busyLoad) run(t *testing.T, op operation, web repository, handle func(context.Context, event) error) (deadlocks int64) {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	web.deadlocks = new(atomic.Int64)
	deliveries, requests := make(chan event, len(load.events)), make(chan event, len(load.events))

	for _, e := range load.events {
		switch {
		case e.path[0].name != op.name:
		case e.isRequest:
			requests <- e
		default:
			deliveries <- e
		}
	}

	close(deliveries)
	close(requests)

	require.OK(t, running.Concurrently(inFlight+webClients, func(i int) error {
		queue, run := deliveries, handle
		if i < webClients {
			queue, run = requests, web.run
		}

		for e := range queue {
			if err := run(ctx, e); err != nil {
				return err
			}
		}

		return nil
	}))

	return web.deadlocks.Load()
}
