package autojoin_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type spanKey struct{}

func TestACallWithoutTheContextJoins(t *testing.T) {
	t.Parallel()

	on(t, testdb.All, "in each form", func(t *testing.T, s *service) {
		s.SetMaxOpenConns(1)

		prepared, err := s.joined.Prepare(s.InsertEffect())
		require.OK(t, err)

		defer prepared.Close()

		traced := context.WithValue(context.Background(), spanKey{}, "span")
		inTx := func(effect string, end func(*sql.Tx) error) error {
			tx, err := s.joined.Begin()
			if err != nil {
				return err
			}

			return errors.Join(errorOf(tx.Exec(s.InsertEffect(), effect)), end(tx))
		}

		handler := func(context.Context) error {
			var seen int

			err := errors.Join(
				s.write("Exec"),
				errorOf(s.joined.ExecContext(traced, s.InsertEffect(), "a new trace")),
				errorOf(prepared.Exec("prepared")),
				inTx("Begin", (*sql.Tx).Commit),
				inTx("rolled back", (*sql.Tx).Rollback),
				sqlx.NewDb(s.joined, s.Engine.Dialect.String()).Get(&seen, "SELECT count(*) FROM "+s.Table("effects")),
				s.send("NewMessage"),
				s.events.Publish("invoices", message.NewMessageWithContext(traced, "a new trace", nil)),
			)
			if err == nil && (seen != 4 || len(s.broker.UUIDs()) > 0) {
				return fmt.Errorf("the handler sees %d rows, and has published %v", seen, s.broker.UUIDs())
			}

			return err
		}

		s.fail(t, handler)
		s.requireOnly(t)

		require.OK(t, errors.Join(s.Handle("e1", handler), s.Handle("e1", handler)))
		s.RequireOnce(t, "Exec", "a new trace", "prepared", "Begin")
		require.Equal(t, "published", s.broker.UUIDs(), []string{"NewMessage", "a new trace"})
		s.Log.RequireWarnings(t)
	})

	on(t, []testdb.Engine{testdb.PGX}, "through a pgx pool", func(t *testing.T, s *service) {
		pool, err := pgxpool.New(t.Context(), s.DSN)
		require.OK(t, err)

		defer pool.Close()

		joined, dropped := pgxinbox.NewPool(s.Inbox, pool), context.Background()
		handler := func(context.Context) error {
			return errors.Join(
				errorOf(joined.Exec(dropped, s.InsertEffect(), "Exec")),
				pgx.BeginFunc(dropped, joined, func(tx pgx.Tx) error { return errorOf(tx.Exec(dropped, s.InsertEffect(), "Begin")) }),
			)
		}

		s.fail(t, handler)
		require.OK(t, s.handle(handler))
		s.RequireOnce(t, "Exec", "Begin")
		s.Log.RequireWarnings(t)
	})

	on(t, testdb.All, "the savepoint of an InTx", func(t *testing.T, s *service) {
		require.OK(t, s.handle(func(ctx context.Context) error {
			_ = inbox.InTx(ctx, func(*sql.Tx) error { return errors.Join(s.writeAndSend("undone"), errFailed) })

			return s.writeAndSend("kept")
		}))
		s.requireOnly(t, "kept")
	})

	on(t, testdb.All, "while the handler panics or exits", func(t *testing.T, s *service) {
		for _, abort := range []func(){func() { panic(errFailed) }, runtime.Goexit} {
			deferred := errFailed

			_ = running.Concurrently(1, func(int) error {
				return recovering(func() error {
					return s.handle(func(context.Context) error {
						defer func() { deferred = s.writeAndSend("rolled back") }()

						abort()

						return nil
					})
				})
			})
			require.OK(t, deferred)
		}

		require.OK(t, s.handle(func(context.Context) (err error) {
			defer func() {
				_ = recover()
				err = s.writeAndSend("recovered")
			}()

			panic(errFailed)
		}))
		s.requireOnly(t, "recovered")
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, testdb.All, "in the function of Batch", func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(1)

		s, ids := newService(t, db, inbox.WithBatching(8)), running.Numbered("%d", 64)
		collect := inbox.Batch(func(_ context.Context, _ *sql.Tx, msgs []*message.Message) (err error) {
			for _, msg := range msgs {
				err = errors.Join(err, s.writeAndSend(msg.UUID))
			}

			return err
		})

		// Every other message is not collected, so the batch's last handler may have ended for good.
		handler := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			if len(msg.Payload) > 0 {
				return nil, s.writeAndSend(msg.UUID)
			}

			return nil, collect(msg)
		})

		require.OK(t, running.Concurrently(len(ids), func(i int) error {
			return errorOf(handler(message.NewMessage(ids[i], make([]byte, i%2))))
		}))
		s.RequireOnce(t, ids...)
		require.Equal(t, "published", len(s.broker.UUIDs()), len(ids))
		s.Log.RequireWarnings(t)
	})
}

// auditLog is a logger that can write its lines to the database.
type auditLog struct {
	watermill.NopLogger

	audit func(level string)
}

func (l *auditLog) Error(string, error, watermill.LogFields) { l.audit("Error") }
func (l *auditLog) Info(string, watermill.LogFields)         { l.audit("Info") }

func TestWhatTheInboxCallsDoesNotJoin(t *testing.T) {
	t.Parallel()

	on(t, testdb.Servers, "nor a call with WithoutTx", func(t *testing.T, s *service) {
		s.fail(t, func(ctx context.Context) error {
			return errors.Join(
				errorOf(s.joined.ExecContext(inbox.WithoutTx(ctx), s.InsertEffect(), "progress")),
				s.events.Publish("invoices", message.NewMessageWithContext(inbox.WithoutTx(context.Background()), "progress", nil)),
			)
		})
		s.requireOnly(t, "progress")
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "a logger, even inside a statement", func(t *testing.T, db *testdb.DB) {
		log := &auditLog{audit: func(string) {}}
		s := newService(t, db, inbox.WithLogger(log))
		log.audit = func(level string) { _ = s.writeAndSend(level) }

		s.fail(t, func(context.Context) error { return s.write("logs its call site") })
		s.requireOnly(t, "Info")

		s.fail(t, func(ctx context.Context) error { // logs early-unlock
			return errors.Join(
				errorOf(s.joined.ExecContext(ctx, "SELECT GET_LOCK(?, 60)", s.Schema)),
				errorOf(s.joined.ExecContext(ctx, "SELECT reverse('may write')")),
				errorOf(s.joined.ExecContext(ctx, "SELECT RELEASE_ALL_LOCKS()")),
			)
		})
		s.requireOnly(t, "Info", "Error")
	})

	on(t, testdb.Servers, "the function of Once, even if it panics", func(t *testing.T, s *service) {
		s.fail(t, func(ctx context.Context) error {
			_, err := inbox.Once(ctx, "charge", func(context.Context) ([]byte, error) { return nil, s.writeAndSend("step") })
			_ = recovering(func() error {
				defer func() { err = errors.Join(err, s.writeAndSend("after the step")) }()

				return errorOf(inbox.Once(ctx, "refund", func(context.Context) ([]byte, error) { panic(errFailed) }))
			})

			return err
		})
		s.requireOnly(t, "step")
		s.Log.RequireWarnings(t)
	})

	for name, opts := range map[string][]inbox.Option{"with the option": {inbox.WithAutoJoin()}, "without the option": nil} {
		on(t, testdb.Servers, "the hooks and AfterCommit of a nested event, whose inbox is "+name, func(t *testing.T, s *service) {
			hooks := inbox.WithHooks(inbox.Hooks{Processed: func(context.Context, inbox.Event) { _ = s.writeAndSend("hook") }})
			inner := s.New(t, append(opts, hooks, fixture.Consumer("shipping"))...)

			s.fail(t, func(context.Context) error {
				err := fixture.Handle(inner, message.NewMessage("nested", nil), func(ctx context.Context) error {
					inbox.AfterCommit(ctx, func(context.Context) { _ = s.writeAndSend("AfterCommit") })

					return nil
				})

				return errors.Join(err, s.writeAndSend("the outer event's"))
			})
			s.requireOnly(t, "AfterCommit", "hook")
			s.Log.RequireWarnings(t)
		})
	}

	on(t, testdb.Servers, "and a nested event's own calls join only that event", func(t *testing.T, s *service) {
		s.fail(t, func(context.Context) error {
			return s.handle(func(context.Context) error { return s.writeAndSend("committed") })
		})

		require.OK(t, s.handle(func(context.Context) error {
			return unlessFailed(recovering(func() error {
				defer func() { _ = s.writeAndSend("the outer event's") }()

				return s.handle(func(context.Context) error {
					defer func() { _ = s.writeAndSend("rolled back") }()

					panic(errFailed)
				})
			}))
		}))
		s.requireOnly(t, "committed", "the outer event's")
	})
}

func unlessFailed(err error) error {
	if errors.Is(err, errFailed) {
		return nil
	}

	return err
}

// Each write records the id of its transaction. An event's writes must have the id that its context leads to, and any other
// write must have an id of its own.
func TestAStatementJoinsNoOtherTransaction(t *testing.T) {
	t.Parallel()

	const workers, eventsPerWorker = 16, 125

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "beside panics, batches, requests and another inbox", func(t *testing.T, db *testdb.DB) {
		services := []*service{newService(t, db), newService(t, db, fixture.Consumer("shipping"), inbox.WithBatching(8), inbox.WithTable(db.Schema+".second"))}
		db.SetMaxOpenConns(2 * workers)
		db.SetMaxIdleConns(2 * workers)

		var ofEvents, ofRequests sync.Map

		txOf := func(ctx context.Context, s *service) (id int64) {
			if err := s.joined.QueryRowContext(ctx, "SELECT txid_current()").Scan(&id); err != nil {
				t.Error(err)
			}

			return id
		}
		request := func(s *service) { ofRequests.Store(txOf(context.Background(), s), true) }

		var handlers []message.HandlerFunc

		for i, s := range services {
			handlers = append(handlers, s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				own := txOf(msg.Context(), s)
				ofEvents.Store(own, true)

				requireOwn := func() {
					if got := txOf(context.Background(), s); got != own {
						t.Errorf("a statement has the transaction %d instead of %d", got, own)
					}
				}
				defer requireOwn()

				requireOwn()

				if msg.Payload[0]%10 == 0 {
					request(services[1-i])
				}

				if msg.Payload[0]%7 == 0 {
					panic(errFailed)
				}

				return nil, nil
			}))
		}

		require.OK(t, running.Concurrently(workers, func(worker int) (err error) {
			s, handler := services[worker%2], handlers[worker%2]

			for n := range byte(eventsPerWorker) {
				err = errors.Join(err, unlessFailed(recovering(func() error {
					defer request(s) // after a panic, the handler's frames are still on the stack

					return errorOf(handler(message.NewMessage(watermill.NewUUID(), []byte{n})))
				})))
			}

			return err
		}))

		for id := range ofRequests.Range {
			if _, isShared := ofEvents.Load(id); isShared {
				t.Fatalf("a request has joined the transaction %d", id)
			}
		}

		const panics = (eventsPerWorker + 6) / 7

		require.Equal(t, "records", db.Count(t, "inbox")+db.Count(t, "second"), workers*(eventsPerWorker-panics))
	})
}

// nextLine returns the call site that follows the caller's line.
func nextLine() string {
	_, file, line, _ := runtime.Caller(1)

	return file + ":" + strconv.Itoa(line+1)
}

func TestEachCallSiteIsLoggedOnce(t *testing.T) {
	t.Parallel()

	on(t, []testdb.Engine{testdb.Default()}, "at the info level", func(t *testing.T, s *service) {
		var want, got [3]any

		insert := func() error {
			want[0] = nextLine()
			return errorOf(s.joined.Exec(s.InsertEffect(), "charge"))
		}

		for range 3 {
			require.OK(t, s.handle(func(ctx context.Context) error {
				first, second := insert(), insert()
				want[1] = nextLine()
				read := s.joined.QueryRow("SELECT 1").Scan(new(int))
				want[2] = nextLine()
				sent := s.events.Publish("invoices", message.NewMessage("invoice", nil))

				return errors.Join(first, second, read, sent, s.Write(ctx, "with the context"))
			}))
		}

		lines := s.Log.Captured()[watermill.InfoLogLevel]
		lines = slices.DeleteFunc(lines, func(line watermill.CapturedMessage) bool { return line.Fields["call_site"] == nil })
		require.Equal(t, "lines", len(lines), len(want))

		for i, line := range lines {
			got[i] = line.Fields["call_site"]
		}

		require.Equal(t, "call sites", got, want)
	})
}
