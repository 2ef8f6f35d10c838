package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRecipes(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "limiting calls across replicas",
		sections: []string{"docs/remote-calls.md#limit-calls-across-replicas"},
		run:      limitCallsOfTwoReplicas,
		want:     "16 effects, 0 repeated, 0 poisoned, 0 calls over the limit",
	}, {
		name:     "publishing from web requests",
		sections: []string{"docs/outputs.md#publish-from-a-web-request"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      publishFromWebRequests,
		problem:  allOnce + ", 16 invoices",
		want:     allOutputsOnce,
	}, {
		name:     "returning messages to the outbox",
		sections: []string{"docs/outputs.md#inside-the-transaction"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run: func(t *testing.T, s *shop) string {
			s.open(inbox.WithOutbox(startSQLOutbox(t, s).publisher))
			s.startReturningOutputs()
			s.day()
			s.awaitOutputs()

			return s.outputSummary()
		},
		want: allOutputsOnce,
	}, {
		name:     "the place of Pick",
		sections: []string{"docs/tenants.md#many-databases"},
		run: func(_ *testing.T, s *shop) string {
			s.open()

			pick := inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return s.ib, nil })
			s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, pick, s.timeout}
			s.start(s.chargeWithOutput)
			s.day()

			return s.outputSummary()
		},
		want: allOutputsOnce,
	}, {
		name:     "a poison queue on the publisher that fx has wrapped",
		sections: []string{"docs/recipes.md#fx"},
		run: func(t *testing.T, s *shop) string {
			s.open()

			poisonQueue, err := middleware.PoisonQueue(s.events, "poison")
			require.OK(t, err)

			s.middlewares[0] = poisonQueue

			return s.runDay(func(*message.Message) error { return sql.ErrNoRows })
		},
		want: "0 effects, 0 repeated, 8 poisoned",
	}, {
		name:     "background work without the plugin",
		sections: []string{"docs/recipes.md#subscribe-loops-without-a-router"},
		run: func(t *testing.T, s *shop) string {
			repair := s.failOutputs("no connection")
			s.open(fixture.Consumer("billing"), fixture.Source("orders"))
			fixture.StartUpkeep(t, s.ib)

			handle := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				return nil, s.chargeWithOutput(msg)
			})

			for i := range orders {
				_, err := handle(newOrder(i))
				require.ErrorNames(t, err, "no connection")
			}

			repair()
			s.awaitOutputs()

			return s.outputSummary()
		},
		want: allOutputsOnce,
	}})
}

func limitCallsOfTwoReplicas(t *testing.T, s *shop) string {
	const window = 100 * time.Millisecond

	var (
		mu      sync.Mutex
		calls   []time.Time
		refused atomic.Int64
	)

	callProvider := func(*message.Message) error {
		mu.Lock()
		defer mu.Unlock()

		if len(calls) >= 5 && time.Since(calls[len(calls)-5]) < window {
			refused.Add(1)
		}

		calls = append(calls, time.Now())

		return nil
	}

	replicas := []*shop{s, newShop(t, s.db, true)}
	for _, replica := range replicas {
		replica.open()

		opts := replica.retryOptions(inbox.WithOrderingKey(fiveKeys))
		sub := replica.subscriber("billing", replica.source, opts...)

		pay := func(msg *message.Message) error {
			if err := s.troubled(callProvider)(msg); err != nil {
				return err
			}

			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return replica.charge(msg) })
		}

		replica.router.AddConsumerHandler("billing", "orders", sub, afterPause(window, pay))
		replica.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}
		replica.run()
	}

	for i := range 2 * orders {
		order := newOrder(i)
		replicas[i%2].deliver(order, order)
	}

	s.db.AwaitEmptyQueue(t)

	return fmt.Sprintf("%s, %d calls over the limit", s.summary(), refused.Load())
}

// startSQLOutbox runs the recipe's forwarder on tables in the test's schema.
func startSQLOutbox(t *testing.T, s *shop) sqlOutbox {
	t.Helper()

	o := sqlOutbox{watermillsql.DefaultMySQLSchema{}, watermillsql.DefaultMySQLOffsetsAdapter{}, watermill.NopLogger{}}
	if s.db.Engine.Dialect == inbox.Postgres {
		o.schema = watermillsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: s.db.Table}
		o.offsets = watermillsql.DefaultPostgreSQLOffsetsAdapter{
			GenerateMessagesOffsetsTableName: func(string) string { return s.db.Table("offsets") },
		}
	}

	startForwarder(t, o, s.pool.DB, s.broker)

	return o
}

// startForwarder runs the outbox's forwarder until the test ends.
func startForwarder(t *testing.T, o sqlOutbox, pool *sql.DB, broker message.Publisher) {
	t.Helper()

	relay, err := o.newForwarder(pool, broker)
	require.OK(t, err)

	ended := running.Go(func() error { return relay.Run(t.Context()) })

	t.Cleanup(func() { require.OK(t, require.Await(t, "the forwarder's end", ended)) })
	require.Await(t, "the forwarder's start", relay.Running())
}

func publishFromWebRequests(t *testing.T, s *shop) string {
	s.open()

	publisher := func(*sql.Tx) (message.Publisher, error) { return s.events, nil }
	if s.follows {
		publisher = startSQLOutbox(t, s).publisher
	}

	// The first half of the requests roll back.
	for i := range 2 * orders {
		tx, err := s.repo.BeginTx(t.Context(), nil)
		require.OK(t, err)
		require.OK(t, s.pool.WriteEffect(t.Context(), tx, fmt.Sprint("request ", i)))

		events, err := publisher(tx)
		require.OK(t, err)
		require.OK(t, events.Publish("invoices", newOrder(i)))

		if i < orders {
			require.OK(t, tx.Rollback())
		} else {
			require.OK(t, tx.Commit())
		}
	}

	s.outage.begin()
	s.outage.await()
	s.awaitOutputs()

	return s.outputSummary()
}

// wiringVerdict records a failure instead of failing the test.
type wiringVerdict struct {
	testing.TB

	failed atomic.Bool
}

func (v *wiringVerdict) Errorf(string, ...any) { v.failed.Store(true) }

// passesWiringTest follows the recipe's first four steps for the README's service after a change.
func passesWiringTest(s *shop, change func(s *shop)) bool {
	verdict := &wiringVerdict{TB: s.t}
	s.open(inbox.WithLogger(inboxtest.StrictLogger(verdict)))

	joined := s.repo
	defer func() { s.repo = joined }() // which the cleanup closes

	change(s)

	source := running.NewPubSub(s.t)
	s.router.AddConsumerHandler("billing", "orders", source, s.chargeWithOutput)
	s.middlewares = append(s.middlewares, failAfterFirstSuccess)
	s.run()

	order := newOrder(0)
	for range 3 {
		running.Publish(s.t, source, "orders", order)
	}

	return !verdict.failed.Load() && s.db.Effects(s.t)["0"] == 1 && len(s.broker.On("invoices")) == 1
}

func TestTheWiringRecipe(t *testing.T) {
	t.Parallel()

	type chain = []message.HandlerMiddleware

	listsProcess := func(s *shop) bool {
		processes, err := s.ib.Processes(context.Background())
		require.OK(s.t, err)

		return len(processes) > 0
	}

	testdb.ForEachDialect(t, "accepts the README's wiring", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, true)
		require.Equal(t, "passes", passesWiringTest(s, func(*shop) {}), true)
		require.Eventually(t, "a process", func() bool { return listsProcess(s) })
	})

	postgres := []testdb.Engine{testdb.PQ}

	testdb.ForEach(t, postgres, "finds a missing plugin", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, true)
		passesWiringTest(s, func(s *shop) { s.router = running.NewRouter(t) })
		require.Equal(t, "lists a process", listsProcess(s), false)
	})

	for name, mistake := range map[string]func(s *shop){
		"a missing middleware":     func(s *shop) { s.middlewares = chain{s.poisonQueue, s.retry} },
		"Retry inside":             func(s *shop) { s.middlewares = chain{s.poisonQueue, s.ib.Middleware, s.retry} },
		"PoisonQueue inside":       func(s *shop) { s.middlewares = chain{s.retry, s.ib.Middleware, s.poisonQueue} },
		"Timeout outside":          func(s *shop) { s.middlewares = chain{s.timeout, s.retry, s.ib.Middleware} },
		"a repository on the pool": func(s *shop) { s.repo = s.pool.DB },
		"an unwrapped publisher":   func(s *shop) { s.events = s.broker },
	} {
		testdb.ForEach(t, postgres, "finds "+name, func(t *testing.T, db *testdb.DB) {
			require.Equal(t, "passes", passesWiringTest(newShop(t, db, false), mistake), false)
		})
	}
}
