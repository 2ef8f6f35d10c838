package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errStorage = errors.New("storage failed")

// reactions are the ways in which a handler treats the error of a statement. other is an earlier error of the driver.
var reactions = map[string]func(ctx context.Context, err, other error) error{
	"formats":  func(_ context.Context, err, _ error) error { return fmt.Errorf("saving: %v", err) }, //nolint:errorlint // under test
	"replaces": func(context.Context, error, error) error { return errStorage },
	"joins":    func(_ context.Context, err, other error) error { return errors.Join(other, err) },
	"panics":   func(_ context.Context, err, _ error) error { panic(err.Error()) },
	"swallows": func(context.Context, error, error) error { return nil },
	"rejects":  func(ctx context.Context, _, _ error) error { return inbox.Reject(ctx, errStorage) },
	"postpones": func(ctx context.Context, _, _ error) error {
		return inbox.RetryAfter(ctx, require.Patience, errStorage)
	},
	"skips":              func(context.Context, error, error) error { return inbox.ErrSkip },
	"skips with a cause": func(_ context.Context, err, _ error) error { return fmt.Errorf("%w: %w", inbox.ErrSkip, err) },
}

// repetition is a reason for which the inbox calls a handler again. provoke returns the error that the handler gets.
type repetition struct {
	engines []testdb.Engine
	provoke func(ctx context.Context, r *repository) error
}

var repetitions = map[string]repetition{
	"a deadlock": {testdb.Servers, func(ctx context.Context, r *repository) error { return r.raise(ctx, "40P01", 1213) }},
	"a serialization failure": {testdb.Servers, func(ctx context.Context, r *repository) error {
		return r.transact(ctx, nil, func(*sql.Tx) error { return r.raise(ctx, "40001", 1020) })
	}},
	"a change of the isolation level": {[]testdb.Engine{testdb.MySQL}, func(ctx context.Context, r *repository) error {
		return cmp.Or(
			errorOf(r.number(ctx, r, movements)),
			errorOf(r.number(ctx, r, "SELECT balance FROM {accounts} WHERE id = 1 FOR UPDATE")),
			errorOf(r.number(ctx, r, movements)))
	}},
	"a caught error that aborts the transaction": {[]testdb.Engine{testdb.PQ, testdb.PGX}, func(ctx context.Context, r *repository) error {
		_ = r.exec(ctx, r, duplicateAccount)

		return errorOf(r.number(ctx, r, movements))
	}},
}

const duplicateAccount = "INSERT INTO {accounts} (id, balance) VALUES (1, 0)"

// raise makes the server return an error with an SQLSTATE of PostgreSQL or a number of MySQL.
func (r *repository) raise(ctx context.Context, state string, number int) error {
	if r.isMySQL() {
		return r.exec(ctx, r, fmt.Sprint("SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = ", number))
	}

	return r.exec(ctx, r, "DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '"+state+"'; END $$")
}

// hidingHandler returns a handler that provokes a repetition in its first call for every fourth event, and reacts to the error.
func hidingHandler(
	r *repository, cause repetition, react func(ctx context.Context, err error) error, reacted *atomic.Int64,
) message.NoPublishHandlerFunc {
	var called [events]atomic.Bool

	return func(msg *message.Message) error {
		ctx, event := msg.Context(), int(msg.Payload[0])

		if event%4 == 3 && !called[event].Swap(true) {
			if err := cause.provoke(ctx, r); err != nil {
				reacted.Add(1)

				if err := react(ctx, err); err != nil {
					return err
				}
			}
		}

		_ = r.exec(ctx, r, r.tables.InsertEffect(), msg.UUID) // a missing effect fails the test

		return nil
	}
}

func TestRepetitionDoesNotDependOnTheHandlersError(t *testing.T) {
	t.Parallel()

	for name, cause := range repetitions {
		for mode, batching := range map[string]int{"": 1, " in batches": events} {
			testdb.ForEach(t, cause.engines, "after "+name+mode, func(t *testing.T, db *testdb.DB) {
				testRepetition(t, db, cause, batching)
			})
		}
	}
}

// testRepetition has a consumer for each reaction, because a consumer needs some repetitions only once.
func testRepetition(t *testing.T, db *testdb.DB, cause repetition, batching int) {
	t.Helper()

	r := newRepository(t, db)
	other := r.exec(t.Context(), r, duplicateAccount)
	db.SetMaxOpenConns(3)

	ib := db.New(t, inbox.WithBatching(batching), inbox.WithHooks(inbox.Hooks{
		Failed: func(_ context.Context, ev inbox.Event, err error) {
			t.Errorf("an attempt at %s failed: %v", ev.ID, err)
		},
	}))
	r.DB = ib.DB()
	t.Cleanup(func() { r.Close() })

	router := running.NewRouter(t)
	router.AddMiddleware(middleware.Recoverer)

	brokers, reacted := make(map[string]running.Broker), make(map[string]*atomic.Int64)

	for name, react := range reactions {
		brokers[name], reacted[name] = running.NewBroker(), new(atomic.Int64)
		handler := hidingHandler(r, cause, func(ctx context.Context, err error) error { return react(ctx, err, other) }, reacted[name])
		require.OK(t, errorOf(ib.AddConsumerHandler(router, name, "orders", brokers[name], handler, inbox.WithMaxAttempts(1))))
	}

	running.Run(t, router)

	var ids []string

	for name, broker := range brokers {
		messages := make([]*message.Message, events)
		for event := range messages {
			messages[event] = message.NewMessage(fmt.Sprint(name, " ", event), []byte{byte(event)})
		}

		ids = append(ids, running.UUIDs(messages)...)
		broker.Deliver(t, messages...)
		require.Equal(t, "the handler that "+name+" got an error", reacted[name].Load() > 0, true)
	}

	require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), 0)
	db.RequireOnce(t, ids...)
}

func TestRejectOfAConflictMakesNoDeadLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "also after the last repetition", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db, inbox.WithBatching(1))

		const callsPerAttempt = 11

		handle := afterDeadlocks(r, callsPerAttempt, func(ctx context.Context) error { return db.WriteEffect(ctx, r, "e1") })
		broker := fixture.Serve(t, ib, func(msg *message.Message) error {
			return inbox.Reject(msg.Context(), handle(msg.Context()))
		}, inbox.WithBackoff(1, 1))

		broker.DeliverIDs(t, "e1")
		db.AwaitOnce(t, "e1")
	})
}

func TestAHandlerThatIgnoresTheErrorOfItsLastStatement(t *testing.T) {
	t.Parallel()

	for mode, batching := range map[string]int{"": 1, " in batches": events} {
		testdb.ForEach(t, testdb.All, "completes a stored message"+mode, func(t *testing.T, db *testdb.DB) {
			r, ib, _ := newJoinedRepository(t, db, inbox.WithBatching(batching))
			router, broker := running.NewRouter(t), running.NewBroker()

			subscriber, err := ib.Subscriber("billing", broker, inbox.WithMaxAttempts(1))
			require.OK(t, err)

			router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
				err := db.WriteEffect(msg.Context(), r, msg.UUID)
				_ = r.exec(msg.Context(), r, duplicateAccount)

				return err
			}).AddMiddleware(ib.Middleware)

			running.Run(t, router)
			broker.DeliverIDs(t, "e1", "e2")

			require.Eventually(t, "each event has a result", func() bool {
				return db.Count(t, "effects")+len(testdb.Dead(t, ib)) == 2
			})
			db.RequireOnce(t, "e1", "e2")
		})
	}
}
