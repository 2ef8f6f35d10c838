package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// only returns a behaviour for the handler of one event, after it has written its effect. The other events succeed.
func only(id string, then func(run int, msg *message.Message) ([]*message.Message, error)) func(int, *message.Message) ([]*message.Message, error) {
	return func(run int, msg *message.Message) ([]*message.Message, error) {
		if msg.UUID != id {
			return nil, nil
		}

		return then(run, msg)
	}
}

func broken(int, *message.Message) ([]*message.Message, error) { return nil, errBroken }

// invalidOrder is an error whose methods need a value.
type invalidOrder struct {
	field string
	cause error
}

func (o *invalidOrder) Error() string { return o.field }

func (o *invalidOrder) Unwrap() error { return o.cause }

func TestFailureInABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "whose error is a nil pointer, fails its message and does not end the process", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e1", func(int, *message.Message) ([]*message.Message, error) {
			var invalid *invalidOrder

			return nil, invalid
		})
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, results[1:])
		require.ErrorNames(t, results[0].err, "invalidOrder")
		db.RequireOnce(t, "e2", "e3")
	})

	testdb.ForEachDialect(t, "one message fails with its error, and the others succeed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", broken)
		results := s.together(t, deliveries("e1", "e2", "e3")...)

		requireOK(t, []result{results[0], results[2]})

		if results[1].err != errBroken { //nolint:errorlint // it is not wrapped
			t.Errorf("got error %v", results[1].err)
		}

		db.RequireOnce(t, "e1", "e3")
		s.requireRecorded(t, 2)
		s.requireIdle(t)

		s.then = nil
		requireOK(t, []result{s.deliver(delivery("e2"))})
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	for name, fail := range map[string]func(int, *message.Message) ([]*message.Message, error){
		"fails":  broken,
		"panics": func(int, *message.Message) ([]*message.Message, error) { panic("oops") },
	} {
		testdb.ForEachDialect(t, "a message that always "+name+" does not fail the batches that it is in", func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			s.then = only("e1", fail)
			s.together(t, deliveries("e1", "e2")...)
			results := s.together(t, deliveries("e1", "e3", "e4")...)
			require.Equal(t, "e1 fails", results[0].err != nil || results[0].panicked != nil, true)
			s.requireRuns(t, map[string]int{"e1": 3, "e2": 1, "e3": 1, "e4": 1})
			s.requireShared(t, "e3", "e4")
		})
	}

	testdb.ForEachDialect(t, "messages that always fail and come back at once do not keep the others waiting", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "good" {
				return nil, nil
			}

			return nil, errBroken
		}

		bad := []string{"bad1", "bad2", "bad3"}
		s.together(t, deliveries(bad...)...)

		var (
			stopped   atomic.Bool
			returning sync.WaitGroup
		)

		t.Cleanup(func() {
			stopped.Store(true)
			returning.Wait()
		})

		for _, id := range bad {
			returning.Go(func() {
				for !stopped.Load() {
					s.deliver(delivery(id))
				}
			})
		}

		good := s.deliverAsync(delivery("good"))
		requireOK(t, []result{require.Await(t, "the good message", good)})
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "the messages are not kept waiting by another process that handles one of them", func(
		t *testing.T, db *testdb.DB,
	) {
		logger, left := watermill.NewCaptureLogger(), make(chan struct{})
		s, other := newStation(t, db, inbox.WithLogger(logger)), newStation(t, db)
		leave := sync.OnceFunc(func() { close(left) })
		t.Cleanup(leave)

		elsewhere := make(chan result, 1)
		other.then = func(int, *message.Message) ([]*message.Message, error) {
			<-left

			return nil, nil
		}

		before := numbered(100) // rows between those of the others, since InnoDB also locks the gap around a row
		requireOK(t, newStation(t, db).together(t, deliveries(before...)...))

		s.then = only("broken", func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				go func() { elsewhere <- other.deliver(delivery("shared")) }()

				db.AwaitLock(t, "%"+db.Schema+"%")
			}

			return nil, errBroken
		})

		q := s.enqueue(t, deliveries("good", "broken", "shared")...)
		q.start(t)
		requireOK(t, []result{require.Await(t, "the good one", q.done[0])})
		leave()
		requireOK(t, []result{require.Await(t, "the shared one", q.done[2]), require.Await(t, "the other process", elsewhere)})
		db.RequireOnce(t, append(before, "good", "shared")...)

		for _, line := range logger.Captured()[watermill.DebugLogLevel] {
			if failed, ok := line.Fields["events"]; ok { // of a batch
				require.Equal(t, "why a batch of "+fmt.Sprint(failed)+" failed", line.Fields["err"], any(errBroken.Error()))
			}
		}
	})

	// watermill 579
	testdb.ForEachDialect(t, "a panic reaches the goroutine of its own message, and the others succeed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(int, *message.Message) ([]*message.Message, error) { panic("oops") })
		results := s.together(t, deliveries("e1", "e2", "e3")...)

		requireOK(t, []result{results[0], results[2]})
		require.Equal(t, "panic", results[1].panicked, any("oops"))
		db.RequireOnce(t, "e1", "e3")
		s.requireIdle(t)
	})

	testdb.ForEachDialect(t, "a skipped message leaves no trace, and the others succeed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(int, *message.Message) ([]*message.Message, error) { return deliveries("o1"), inbox.ErrSkip })
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, results)
		require.Equal(t, "outputs", len(results[1].outputs), 0)
		db.RequireOnce(t, "e1", "e3")
		s.requireRecorded(t, 2)
	})

	for result, want := range map[error]int32{inbox.ErrSkip: 2, nil: 1} {
		name := fmt.Sprintf("the result %v costs an earlier handler %d calls", result, want)

		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			var calls atomic.Int32

			s := newStation(t, db)
			s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				switch msg.UUID {
				case "e1":
					calls.Add(1)
				case "e2":
					return nil, result
				}

				return nil, nil
			}
			requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
			require.Equal(t, "calls of the earlier handler", calls.Load(), want)
		})
	}

	// camel 24710, spring-integration 3609
	testdb.ForEach(t, testdb.Postgres, "a message that aborts the transaction fails, and the others succeed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
			_ = execInTx(msg.Context(), "SELECT 1/0")

			return nil, nil
		})
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, []result{results[0], results[2]})

		require.Equal(t, "it is acked", results[1].err == nil, false)

		db.RequireOnce(t, "e1", "e3")
	})

	testdb.ForEachDialect(t, "an error inside InTx only undoes what InTx wrote", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
			require.ErrorIs(t, inbox.InTx(msg.Context(), func(*sql.Tx) error { return errors.Join(effect(db, msg), errBroken) }), errBroken)

			return nil, nil
		})
		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		s.requireShared(t, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEachDialect(t, "a handler calls runtime.Goexit, and the other messages succeed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				runtime.Goexit()
			}

			return nil, nil
		})
		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		db.RequireOnce(t, "e1", "e2", "e3")
		s.requireIdle(t)
	})

	testdb.ForEachDialect(t, "a message that is cancelled while its handler runs fails, and the others succeed", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		s := newStation(t, db)
		s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
			cancel()
			<-msg.Context().Done()

			return nil, msg.Context().Err()
		})

		messages := deliveries("e1", "e2", "e3")
		messages[1].SetContext(ctx)
		results := s.together(t, messages...)
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, context.Canceled)
		db.RequireOnce(t, "e1", "e3")
	})
}

// endings are the ways in which a handler can end the inbox's transaction itself. SQLite refuses to commit, and rolls back.
var endings = map[string]func(tx *sql.Tx) error{
	"Commit":   func(tx *sql.Tx) error { return tx.Commit() },
	"Rollback": func(tx *sql.Tx) error { return tx.Rollback() },
	"COMMIT":   func(tx *sql.Tx) error { _, err := tx.ExecContext(context.Background(), "COMMIT"); return err },
	"ROLLBACK": func(tx *sql.Tx) error { _, err := tx.ExecContext(context.Background(), "ROLLBACK"); return err },
	"ROLLBACK BEGIN": func(tx *sql.Tx) error {
		_, err := tx.ExecContext(context.Background(), "ROLLBACK")
		_, begin := tx.ExecContext(context.Background(), "BEGIN")

		return errors.Join(err, begin)
	},
}

func requireEnded(t *testing.T, db *testdb.DB, err error) {
	t.Helper()

	if db.Engine != testdb.SQLite {
		require.OK(t, err)
	}
}

func TestHandlerThatEndsTheTransactionOfABatch(t *testing.T) {
	t.Parallel()

	// SQLite's transactions are recognised by a time, which may change between the statements that claim stored messages and others.
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "loses no stored message in it", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 || !strings.HasPrefix(msg.UUID, "direct") {
				return nil, nil
			}

			tx, _ := inbox.TxFromContext(msg.Context())

			return nil, endings["COMMIT"](tx)
		}

		const rounds = 50

		var direct []string

		ids := numbered(rounds)
		stored, _ := dispatch(t, s.ib, nil, ids...)

		for _, id := range ids {
			direct = append(direct, "direct-"+id)
			s.mw = s.ib.Middleware(s.handle) // a handler that keeps failing gets no more batches
			requireOK(t, s.together(t, delivery("direct-"+id), stored[id]))
		}

		db.RequireOnce(t, append(direct, ids...)...)
	})

	for name, end := range endings {
		testdb.ForEachDialect(t, "with "+name+" and then takes too long neither loses nor doubles an event", func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			others := make(chan string, 2)
			s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
				switch {
				case msg.UUID != "e1":
					inbox.AfterCommit(msg.Context(), func(context.Context) { others <- msg.UUID })
				case run == 1:
					tx, _ := inbox.TxFromContext(msg.Context())
					requireEnded(t, db, end(tx))
					require.Await(t, "one of the others", others)
					require.Await(t, "the other one", others)
				}

				return nil, nil
			}
			requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
			db.RequireOnce(t, "e1", "e2", "e3")
			s.requireIdle(t)
		})
	}

	for name, end := range endings {
		for _, then := range []error{nil, errBroken} {
			sentence := "with " + name
			if then != nil {
				sentence += " and fails"
			}

			testdb.ForEachDialect(t, sentence+" loses no event, and repeats only its own", func(t *testing.T, db *testdb.DB) {
				s := newStation(t, db)
				s.then = only("e2", func(run int, msg *message.Message) ([]*message.Message, error) {
					if run > 1 {
						return nil, nil
					}

					tx, _ := inbox.TxFromContext(msg.Context())
					requireEnded(t, db, end(tx))

					return nil, then
				})

				ids := []string{"e1", "e2", "e3", "e4"}
				want := map[string]int{"e1": 1, "e2": 1, "e3": 1, "e4": 1}
				if then != nil {
					want["e2"] = effectsAfterFailure(db, name)
				}

				for range 2 {
					requireOK(t, s.together(t, deliveries(ids...)...))
					require.Equal(t, "effects", db.Effects(t), want)
					s.requireRecorded(t, len(ids))
				}

				s.requireIdle(t)
			})
		}
	}
}

// effectsAfterFailure counts the effects of an event whose first call writes, ends the transaction, and fails. As on a
// pool, the next call repeats a committed write. SQLite refuses the commit.
func effectsAfterFailure(db *testdb.DB, ending string) int {
	if strings.EqualFold(ending, "commit") && db.Engine.Dialect != inbox.SQLite {
		return 2
	}

	return 1
}
