package ordinary_test

import (
	"context"
	"database/sql"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const outerTxWarning = "outer-transaction"

// oneMovementEach is the outcome of a service that has booked every event once.
var oneMovementEach = outcome{Rows: []string{strconv.Itoa(events)}}

type txKey struct{}

// carrier turns a transaction into the value that a transaction manager keeps in the context.
type carrier func(ctx context.Context, tx *sql.Tx) querier

func bareTx(_ context.Context, tx *sql.Tx) querier { return tx }

// managedTx has the methods of pgx's and go-transaction-manager's transactions.
type managedTx struct{ *sql.Tx }

func newManagedTx(_ context.Context, tx *sql.Tx) querier { return managedTx{tx} }

func (m managedTx) Commit(context.Context) error   { return m.Tx.Commit() }
func (m managedTx) Rollback(context.Context) error { return m.Tx.Rollback() }

// ormSession hides its transaction and keeps the context of its beginning, as GORM does.
type ormSession struct {
	querier

	ctx context.Context
}

func newORMSession(ctx context.Context, tx *sql.Tx) querier { return ormSession{tx, ctx} }

func (s ormSession) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	return s.querier.ExecContext(s.ctx, query, args...)
}

// inTransaction is a service's own middleware, which gives each message a transaction.
func inTransaction(r *repository, carry carrier) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) (outputs []*message.Message, err error) {
			ctx := msg.Context()
			defer msg.SetContext(ctx)

			err = r.transact(ctx, nil, func(tx *sql.Tx) error {
				msg.SetContext(context.WithValue(ctx, txKey{}, carry(ctx, tx)))
				outputs, err = h(msg)

				return err
			})

			return outputs, err
		}
	}
}

// failingFirstCommits is inTransaction, except that the first commit of each event fails.
func failingFirstCommits(r *repository, carry carrier) message.HandlerMiddleware {
	var seen sync.Map

	return func(h message.HandlerFunc) message.HandlerFunc {
		return inTransaction(r, carry)(func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)

			_, again := seen.LoadOrStore(msg.UUID, true)
			if !again {
				return nil, errStorage
			}

			return outputs, err
		})
	}
}

func bookInContextTx(ctx context.Context, in *instance, _ int) error {
	return in.repo.exec(ctx, ctx.Value(txKey{}).(querier), bookFive)
}

func TestTransactionBeforeTheInbox(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		carry  carrier
		onPool bool
	}{
		"sql.Tx on the pool": {bareTx, true}, "a manager on the pool": {newManagedTx, true},
		"sql.Tx on ib.DB": {bareTx, false}, "an ORM on ib.DB": {newORMSession, false},
	} {
		testdb.ForEach(t, testdb.Servers, "is refused with "+name, func(t *testing.T, db *testdb.DB) {
			r, ib, log := newJoinedRepository(t, db)
			if c.onPool {
				r = &repository{DB: db.DB, tables: db}
			}

			handler := inTransaction(r, c.carry)(ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				return nil, bookInContextTx(msg.Context(), &instance{repo: r}, 0)
			}))

			_, err := handler(message.NewMessage("1", nil))
			require.ErrorNames(t, err, "ib.DB()", "after ib.Middleware")
			require.Equal(t, "processed records", db.Int(t, "SELECT count(processed_at) FROM "+db.Inbox()), 0) // a letter has a record too
			require.Equal(t, "movements", db.Int(t, r.sql(movements)), 0)
			log.RequireWarnings(t, outerTxWarning)
		})
	}

	compare(t, comparison{
		name: "still serves reads", engines: testdb.All, withoutTxLock: true,
		run: func(t *testing.T, s *service) {
			s.before = func(*instance) message.HandlerMiddleware { return inTransaction(s.pool, bareTx) }
			s.start(t, func(ctx context.Context, in *instance, _ int) error {
				amount, err := in.repo.number(ctx, ctx.Value(txKey{}).(querier), balance)
				if err != nil {
					return err
				}

				return in.repo.exec(ctx, in.repo, book, amount)
			}).deliver(t, events, 4)
		},
		rows: movements, want: oneMovementEach, warnings: []string{outerTxWarning},
	})
}

// With _txlock=immediate, the middleware's transaction has the write lock for which the inbox waits.
func TestATransactionBeforeTheInboxStallsSQLite(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "and the log names the middleware", func(t *testing.T, db *testdb.DB) {
		db = db.WithBusyTimeout(t, time.Millisecond)
		db.SetDuration(t, "MaxProbeBackoff", 4*time.Millisecond)

		r, ib, log := newJoinedRepository(t, db)
		handler := inTransaction(r, bareTx)(ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil }))

		ctx, shutDown := context.WithCancel(t.Context())
		defer shutDown()

		ended := running.Go(func() error { return errorOf(handler(message.NewMessageWithContext(ctx, "1", nil))) })

		require.Eventually(t, "the log line", func() bool { return log.Count("rejected-statements") > 0 })
		require.Equal(t, "records", db.Count(t, "inbox"), 0)
		shutDown()
		require.Equal(t, "the delivery has failed", require.Await(t, "the end of the delivery", ended) != nil, true)
	})
}

func TestTransactionAfterTheInbox(t *testing.T) {
	t.Parallel()

	for name, carry := range map[string]carrier{"sql.Tx": bareTx, "an ORM": newORMSession} {
		compare(t, comparison{
			name: "loses no event to a failed commit, with " + name, engines: testdb.All,
			run: func(t *testing.T, s *service) {
				s.after = func(in *instance) message.HandlerMiddleware { return failingFirstCommits(in.repo, carry) }
				s.start(t, bookInContextTx).deliver(t, events, 4)
			},
			rows: movements, want: oneMovementEach,
		})
	}

	testdb.ForEach(t, testdb.All, "loses no event around the function of AddHandler", func(t *testing.T, db *testdb.DB) {
		r, ib, log := newJoinedRepository(t, db)
		in := &instance{repo: r}
		handler := failingFirstCommits(r, bareTx)(func(msg *message.Message) ([]*message.Message, error) {
			return nil, bookInContextTx(msg.Context(), in, 0)
		})

		in.orders = fixture.Serve(t, ib, fixture.WithoutOutputs(handler),
			inbox.WithoutOrder(), inbox.WithBackoff(time.Millisecond, time.Millisecond))

		in.deliver(t, events, 4)
		db.AwaitEmptyQueue(t)
		require.Equal(t, "movements", db.Int(t, r.sql(movements)), events)
		require.Equal(t, "warnings", log.Count(outerTxWarning), 0)
	})
}
