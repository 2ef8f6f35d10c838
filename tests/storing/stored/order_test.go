package stored_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// byLetters has the letters in front of an event's number for its ordering key.
var byLetters = inbox.WithOrderingKey(func(msg *message.Message) string { return keyOfID(msg.UUID) })

func keyOfID(id string) string { return strings.TrimRight(id, "0123456789") }

// interleaved returns a1, b1 and so on for some keys, then a2, b2 and so on, up to the number each.
func interleaved(keys, each int) (ids []string) {
	for i := range each {
		for key := range keys {
			ids = append(ids, fmt.Sprintf("%c%d", 'a'+key, i+1))
		}
	}

	return ids
}

// ordered watches handlers of messages with ordering keys.
type ordered struct {
	mu      sync.Mutex
	running map[string]string   // event by key
	done    map[string][]string // events by key
}

// handle acks three of four messages.
func (o *ordered) handle(t testing.TB, db *testdb.DB, msg *message.Message) {
	t.Helper()
	o.run(t, msg, func() (ack bool) {
		if rand.IntN(4) == 0 {
			return false
		}

		if err := write(db, msg, nil); err != nil {
			t.Errorf("%s: %v", msg.UUID, err)
		}

		return true
	})
}

// run acks a message or nacks it as work says.
func (o *ordered) run(t testing.TB, msg *message.Message, work func() (ack bool)) {
	t.Helper()

	key := keyOfID(msg.UUID)

	o.mu.Lock()
	if other := o.running[key]; other != "" {
		t.Errorf("%s and %s are handled at the same time", other, msg.UUID)
	}
	o.running[key] = msg.UUID
	o.mu.Unlock()

	ack := work()

	o.mu.Lock()
	delete(o.running, key)

	if ack {
		o.done[key] = append(o.done[key], msg.UUID)
	}
	o.mu.Unlock()

	if ack {
		msg.Ack()
	} else {
		msg.Nack()
	}
}

func TestOrder(t *testing.T) {
	t.Parallel()

	for name, processes := range map[string]int{"one process": 1, "two processes": 2} {
		testdb.ForEachDialect(t, "of a key is one at a time and as stored, with nacks, in "+name, pollingOften(func(t *testing.T, db *testdb.DB) {
			const keys, each = 5, 8

			ids := interleaved(keys, each)

			var handlers sync.WaitGroup

			t.Cleanup(handlers.Wait) // which comes after the processes are closed

			o := &ordered{running: make(map[string]string), done: make(map[string][]string)}
			options := []inbox.SubscriberOption{byLetters, retryAtOnce, inbox.WithConcurrency(8), inbox.WithMaxAttempts(1000)}
			first := start(t, db.New(t), options...)
			all := []*process{first}

			for range processes - 1 {
				all = append(all, start(t, another(t, db).New(t), options...))
			}

			for _, p := range all {
				for range 8 {
					handlers.Go(func() {
						for msg := range p.messages {
							o.handle(t, db, msg)
						}
					})
				}
			}

			first.store(t, ids...)
			awaitOnce(t, db, ids...)

			o.mu.Lock()
			defer o.mu.Unlock()

			for key, done := range o.done {
				require.Equal(t, "order of "+key, done, numbered(key, each))
			}
		}))
	}

	testdb.ForEachDialect(t, "of a batch is that of its arrival", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		awaitHeld, release := holdStores(t, db)

		sent := deliveries("x1", "k3", "k1", "k2", "j2", "j1")
		p.send(t, orders, sent[0])
		awaitHeld()
		p.send(t, orders, sent[1:]...)
		release()
		requireAcked(t, sent...)

		order := make(map[string]string)

		for range sent {
			msg := p.next(t)
			order[msg.UUID[:1]] += msg.UUID[1:]
			msg.Ack()
		}

		require.Equal(t, "order by key", order, map[string]string{"x": "1", "k": "312", "j": "21"})
	}))

	testdb.ForEachDialect(t, "of a key holds while one of its messages waits for its next attempt", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "k1", "k2")
		p.next(t).Nack()
		awaitRow(t, db, "k1", "k1 waits", func(r row) bool { return r.owner == "" && time.Until(r.due) > time.Minute })

		p.store(t, "j1")
		p.requireDispatched(t, "j1")
		require.Equal(t, "attempts of k2", stored(t, db, "k2").attempts, 0)

		setDue(t, db, "k1", -time.Second)
		p.requireDispatched(t, "k1", "k2")
	}))

	testdb.ForEachDialect(t, "is not held up by a dead message", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, inbox.WithMaxAttempts(1))
		p.store(t, "k1", "k2", "k3")
		p.next(t).Nack()
		p.requireDispatched(t, "k2", "k3")
		awaitFinished(t, db, "k2", "k3")
		require.Equal(t, "dead", stored(t, db, "k1").dead, true)
	}))

	// Wolverine 986
	testdb.ForEachDialect(t, "puts a requeued message behind the one that is being handled and before those stored later", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, inbox.WithMaxAttempts(1))
		p.store(t, "k1", "k2", "k3", "k4")
		p.next(t).Nack()
		p.next(t).Nack()

		k3 := p.next(t)
		require.Equal(t, "message", k3.UUID, "k3")

		dead := testdb.Dead(t, p)
		require.Equal(t, "dead letters", len(dead), 2)

		n, err := p.Requeue(t.Context(), dead[1].Key, dead[0].Key)
		require.OK(t, err)
		require.Equal(t, "requeued", n, 2)
		p.store(t, "j1", "k5")
		p.requireDispatched(t, "j1")

		for _, id := range []string{"k1", "k2", "k4", "k5"} {
			require.Equal(t, "attempts of "+id, stored(t, db, id).attempts, 0)
		}

		k3.Ack()
		p.requireDispatched(t, "k1", "k2", "k4", "k5")
	}))

	testdb.ForEachDialect(t, "puts a requeued message before one that waits for its next attempt", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever, inbox.WithMaxAttempts(2))
		p.store(t, "k1", "k2")
		p.next(t).Nack()
		awaitRelease(t, db, "k1")
		setDue(t, db, "k1", -time.Second)
		p.next(t).Nack()

		k2 := p.next(t)
		require.Equal(t, "message", k2.UUID, "k2")
		k2.Nack()
		awaitRow(t, db, "k2", "k2 waits", func(r row) bool { return r.owner == "" && time.Until(r.due) > time.Minute })

		requireChanged(t, 1, p.Requeue, "k1")

		k1 := p.next(t)
		require.Equal(t, "message", k1.UUID, "k1")
		require.Equal(t, "attempts of k2", stored(t, db, "k2").attempts, 1)
		k1.Ack()
		awaitRow(t, db, "k2", "k2 goes on with its pause", func(r row) bool { return r.owner == "" && time.Until(r.due) > time.Minute })
		setDue(t, db, "k2", -time.Second)
		p.requireDispatched(t, "k2")
	}))

	testdb.ForEachDialect(t, "puts a requeued message first that was refused when it arrived, and goes on with those before it", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "k1", "k2")
		p.next(t).Nack()
		awaitRelease(t, db, "k1")

		refused := delivery("k3")
		refused.Metadata = message.Metadata{delay.DelayedUntilKey: "soon"}
		p.deliver(t, orders, refused)

		requireChanged(t, 1, p.Requeue, "k3")
		requireChanged(t, 1, p.Requeue, "k1") // ends its pause, although it is not its turn
		p.requireDispatched(t, "k3", "k1", "k2")
	}))

	testdb.ForEachDialect(t, "does not bind messages without a key", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		p.store(t, "1", "2", "3")

		together := map[string]bool{p.next(t).UUID: true, p.next(t).UUID: true, p.next(t).UUID: true} // none is answered
		require.Equal(t, "messages in hand", len(together), 3)
	}))

	testdb.ForEachDialect(t, "is of a topic: the same key on another is another", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		refunds := subscribe(t, p.subscriber, "refunds")
		p.store(t, "k1")
		p.next(t) // and is not answered

		p.deliver(t, "refunds", delivery("k1"))
		nextOf(t, refunds).Ack()
	}))

	testdb.ForEachDialect(t, "of what was stored with keys is kept when the option is removed", pollingOften(func(t *testing.T, db *testdb.DB) {
		p1 := start(t, db.New(t), byLetters)
		ids := append(numbered("k", 5), numbered("j", 5)...)
		p1.store(t, ids...)
		p1.close(t)

		p2 := start(t, another(t, db).New(t), inbox.WithConcurrency(8))
		p2.store(t, "k6") // has no key

		order := make(map[string]string)

		for range len(ids) + 1 {
			msg := p2.next(t)
			if msg.UUID != "k6" {
				order[msg.UUID[:1]] += msg.UUID[1:]
			}

			writeAndAck(t, db, msg)
		}

		require.Equal(t, "order by key", order, map[string]string{"k": "12345", "j": "12345"})
		awaitFinished(t, db, append(ids, "k6")...)
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "goes on when the tables are emptied and count from 1 again", func(
		t *testing.T, db *testdb.DB,
	) {
		p := start(t, db.New(t), byLetters)
		p.store(t, "k1", "k2", "k3")
		p.requireDispatched(t, "k1", "k2", "k3")
		awaitFinished(t, db, "k1", "k2", "k3")
		db.Exec(t, "TRUNCATE "+db.Inbox()+", "+db.Table("inbox_payloads")+" RESTART IDENTITY")
		p.store(t, "k1", "k2")
		p.requireDispatched(t, "k1", "k2")
	})

	testdb.ForEachDialect(t, "goes on after a process that died in the middle", pollingOften(func(t *testing.T, db *testdb.DB) {
		p1 := start(t, db.New(t), byLetters)
		p1.store(t, "k1", "k2", "k3")
		p1.next(t)
		steal(t, db, "k1", time.Hour) // by the one that dies
		p1.close(t)

		p2 := start(t, another(t, db).New(t), byLetters)
		p2.store(t, "j1")
		p2.requireDispatched(t, "j1")
		setDue(t, db, "k1", -time.Second)
		p2.requireDispatched(t, "k1", "k2", "k3")
	}))

	testdb.ForEachDialect(t, "of a key is one at a time while its messages die and are requeued, and none is forgotten", pollingOften(func(t *testing.T, db *testdb.DB) {
		const deaths = 60

		var handlers sync.WaitGroup

		t.Cleanup(handlers.Wait) // which comes after the processes are closed

		var (
			ids     = append(numbered("k", 5), numbered("j", 5)...)
			options = []inbox.SubscriberOption{byLetters, inbox.WithMaxAttempts(1)}
			first   = start(t, db.New(t), options...)
			second  = start(t, another(t, db).New(t), options...)
			o       = &ordered{running: make(map[string]string), done: make(map[string][]string)}
			died    atomic.Int64
		)

		for _, p := range []*process{first, second} {
			for range 4 {
				handlers.Go(func() {
					for msg := range p.messages {
						o.run(t, msg, func() (ack bool) {
							return died.Add(1) > deaths && write(db, msg, nil) == nil
						})
					}
				})
			}
		}

		first.store(t, ids...)

		var seen int64

		for deadline := time.Now().Add(require.Patience); unfinished(t, db) > 0; {
			if n := died.Load(); n > seen && n <= deaths { // a busy machine can need a second for each death
				seen, deadline = n, time.Now().Add(require.Patience)
			}

			if time.Now().After(deadline) {
				t.Fatalf("%d events are not finished after %d attempts", unfinished(t, db), died.Load())
			}

			_, err := second.Requeue(t.Context(), keysOf(testdb.Dead(t, second))...)
			require.OK(t, err)
		}

		db.RequireOnce(t, ids...)
	}))
}
