package batching_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// worker is a subscription to stored messages. Its gates can take all transactions that InTx may use.
type worker struct {
	db       *testdb.DB
	pool     *testdb.DB
	messages map[string]*message.Message // as dispatched
	gates    []string

	*tally

	stop func() // also called at the end of the test; call it before another worker starts, or they share the messages
}

func startWorker(t testing.TB, db *testdb.DB, opts []inbox.SubscriberOption, ids ...string) *worker {
	t.Helper()

	return startWorkerWith(t, db, 6, nil, opts, ids...)
}

// startWorkerWith starts a worker with a number of connections and options of the inbox.
func startWorkerWith(
	t testing.TB, db *testdb.DB, connections int, ofInbox []inbox.Option, opts []inbox.SubscriberOption, ids ...string,
) *worker {
	t.Helper()

	w := &worker{db: db, pool: another(t, db), tally: newTally()}
	w.pool.SetMaxOpenConns(connections)

	places := min(4, connections)
	if db.Engine == testdb.SQLite {
		places = 1
	}

	for range places {
		w.gates = append(w.gates, "gate-"+watermill.NewUUID())
	}

	ib := w.pool.New(t, append([]inbox.Option{inbox.WithBatching(100)}, ofInbox...)...)
	w.messages, w.stop = dispatch(t, ib, opts, slices.Concat(w.gates, ids)...)

	return w
}

// dispatch stores messages, and returns them as a router receives them.
func dispatch(t testing.TB, ib *inbox.Inbox, opts []inbox.SubscriberOption, ids ...string) (messages map[string]*message.Message, stop func()) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	sub, err := ib.Subscriber(billing, broker, append([]inbox.SubscriberOption{
		inbox.WithConcurrency(100), inbox.WithBackoff(time.Hour, time.Hour),
	}, opts...)...)
	require.OK(t, err)

	dispatched, err := sub.Subscribe(context.Background(), "orders")
	require.OK(t, err)

	messages = make(map[string]*message.Message)
	stop = func() {
		for _, msg := range messages {
			msg.Ack()
		}

		require.OK(t, sub.Close())
	}
	t.Cleanup(stop)

	require.OK(t, broker.Publish("orders", deliveries(ids...)...))

	for range ids {
		msg := require.Await(t, "a message", dispatched)
		messages[msg.UUID] = msg
	}

	return messages, stop
}

// together calls InTx for all events at the same time: all calls wait for a transaction before the first runs.
func (w *worker) together(t *testing.T, then func(id string, tx *sql.Tx) error, ids ...string) map[string]error {
	t.Helper()

	var (
		open    = make(chan struct{})
		results = make(map[string]error)
		calls   sync.WaitGroup
		label   = watermill.NewUUID()
	)

	for _, gate := range w.gates {
		entered := make(chan struct{})
		msg := w.messages[gate]

		calls.Go(func() {
			_ = inbox.InTx(msg.Context(), func(*sql.Tx) error {
				close(entered)
				<-open

				return errBroken
			})
		})
		require.Await(t, "a gate", entered)
	}

	for _, id := range ids {
		calls.Go(func() {
			pprof.Do(context.Background(), pprof.Labels("together", label), func(context.Context) {
				err := w.inTx(id, then)

				w.mu.Lock()
				defer w.mu.Unlock()

				results[id] = err
			})
		})
	}

	require.Eventually(t, "all calls wait", func() bool { return waiting(label) == len(ids) })
	close(open)
	calls.Wait()

	return results
}

func (w *worker) inTx(id string, then func(id string, tx *sql.Tx) error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v", r)
		}
	}()

	return inbox.InTx(w.messages[id].Context(), func(tx *sql.Tx) error {
		w.note(id, tx)

		if joined, ok := inbox.TxFromContext(w.messages[id].Context()); !ok || joined != tx {
			return fmt.Errorf("the context of %s has another transaction", id)
		}

		if err := w.db.WriteEffect(context.Background(), tx, id); err != nil {
			return err
		}

		return then(id, tx)
	})
}

var profiled = regexp.MustCompile(`^(\d+) @`)

// waiting returns the number of goroutines with this label that wait for a transaction.
func waiting(label string) (n int) {
	var profile bytes.Buffer

	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1)

	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if m := profiled.FindStringSubmatch(strings.TrimSpace(stack)); m != nil && strings.Contains(stack, label) && strings.Contains(stack, ").enqueueAndWait") {
			count, _ := strconv.Atoi(m[1])
			n += count
		}
	}

	return n
}

func (w *worker) requireProcessed(t testing.TB, want int) {
	t.Helper()
	require.Equal(t, "processed events", w.db.Int(t, "SELECT count(*) FROM "+w.db.Table("inbox")+" WHERE processed_at IS NOT NULL"), want)
}

func nothing(string, *sql.Tx) error { return nil }

func TestCallsOfInTxTogether(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "share a transaction, which completes all messages", func(t *testing.T, db *testdb.DB) {
		ids := numbered(20)
		w := startWorker(t, db, nil, ids...)

		requireDone(t, w.together(t, nothing, ids...), ids...)

		w.requireShared(t, ids...)
		db.RequireOnce(t, ids...)
		w.requireProcessed(t, len(ids))
	})

	testdb.ForEachDialect(t, "are not affected by an error, a panic, ErrSkip, or an ended transaction in another call", func(t *testing.T, db *testdb.DB) {
		w := startWorker(t, db, nil, numbered(7)...)

		var ended bool

		results := w.together(t, func(id string, tx *sql.Tx) error {
			switch id {
			case "e2":
				return errBroken
			case "e3":
				panic("oops")
			case "e4":
				return inbox.ErrSkip
			case "e5":
				if !ended {
					ended = true

					return tx.Commit()
				}
			}

			return nil
		}, numbered(7)...)

		require.ErrorIs(t, results["e2"], errBroken)
		require.ErrorNames(t, results["e3"], "oops")
		require.ErrorIs(t, results["e4"], inbox.ErrSkip)

		requireDone(t, results, "e1", "e6", "e7")

		effects := db.Effects(t)
		for _, id := range []string{"e1", "e6", "e7"} {
			require.Equal(t, "effects of "+id, effects[id], 1)
		}

		require.Equal(t, "e5 is committed", effects["e5"] == 1, db.Engine != testdb.SQLite || results["e5"] == nil) // SQLite lets only the inbox commit
	})

	testdb.ForEachDialect(t, "are neither lost nor run twice if one of them ends the transaction", func(t *testing.T, db *testdb.DB) {
		for name, end := range endings {
			if name == "ROLLBACK BEGIN" {
				continue
			}

			ids := []string{name + "1", name + "2", name + "3", name + "4"}
			w := startWorker(t, db, nil, ids...)
			ended := make(map[string]bool)

			w.together(t, func(id string, tx *sql.Tx) error {
				if id == ids[1] && !ended[id] {
					ended[id] = true

					return end(tx)
				}

				return nil
			}, ids...)

			effects := db.Effects(t)
			for _, id := range ids {
				require.Equal(t, "effects of "+id, effects[id], 1)
			}

			w.stop()
		}
	})

	testdb.ForEachDialect(t, "return ErrLeaseLost only for the message that has lost its lease", func(t *testing.T, db *testdb.DB) {
		w := startWorker(t, db, nil, "e1", "e2", "e3")
		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET lease = lease + 1000000 WHERE inbox_payloads.key = "+
			"(SELECT inbox.key FROM "+db.Table("inbox")+" WHERE event_id = 'e2')")
		results := w.together(t, nothing, "e1", "e2", "e3")
		require.ErrorIs(t, results["e2"], inbox.ErrLeaseLost)
		requireDone(t, results, "e1", "e3")
		w.requireShared(t, "e1", "e3")
		db.RequireOnce(t, "e1", "e3")
		w.requireProcessed(t, 2)
	})
}
