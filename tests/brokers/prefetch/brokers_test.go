package prefetch_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestNoMoreAreDispatchedThanPrefetched(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		r.publish(ids("m", 30)...)

		_, messages := r.subscribe(t, prefetchOf(10))
		held := clients.Take(t, messages, 10)

		select {
		case msg := <-messages:
			t.Fatalf("%s is dispatched beside 10 others", msg.UUID)
		case <-time.After(time.Second / 2):
		}

		for range 20 {
			held[0].Ack()
			held = append(held[1:], require.Await(t, "the next", messages))
		}

		for _, msg := range held {
			msg.Ack()
		}
	})
}

// Report: watermill 414, where a message that always fails is redelivered in a hot loop.
func TestAMessageThatAlwaysFailsComesAgainAfterAPauseAndHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		const failing = "m-10"

		w := newWorkInMemory(t)
		w.expect(ids("m", 1000)...)
		r.publish(w.ids...)

		var mended atomic.Bool
		begin := time.Now()
		r.start(w, prefetchOf(16), failUntil(&mended, failing))

		w.awaitDone(failing)
		require.Eventually(t, "it is tried again and again", func() bool { return w.runsOf(failing) > 5 })

		if runs, most := w.runsOf(failing), int(time.Since(begin)/(100*time.Millisecond))+1; runs > most {
			t.Errorf("it was tried %d times in %s", runs, time.Since(begin))
		}

		mended.Store(true)
		w.awaitDone()
		w.requireOnce()
	})
}

// Many messages of one partition are in flight, and handled in batches. Reports: watermill 374, 586, watermill-kafka
// 29.
func TestMessagesInFlightTogetherShareTransactionsAndNoneIsLost(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		w := newWork(t, inbox.WithBatching(64))
		w.db.SetMaxOpenConns(2) // on a large pool, the scheduler may prefer a transaction per message
		w.expect(ids("m", 600)...)
		r.publish(w.ids...)

		transactions := map[*sql.Tx]bool{}
		note := func(msg *message.Message) error {
			tx, _ := inbox.TxFromContext(msg.Context())

			w.mu.Lock()
			defer w.mu.Unlock()

			transactions[tx] = true

			return nil
		}

		stop := r.start(w, prefetchOf(64), note)
		w.awaitDoneCount(100)
		stop() // while other messages are in flight
		r.start(w, prefetchOf(64), note)
		w.awaitDone()
		w.requireOnce()

		if len(transactions) >= len(w.ids) { // the size of batches depends on the speed of the machine
			t.Errorf("%d messages had %d transactions", len(w.ids), len(transactions))
		}
	})
}

// The settings are those of "Many events at once" in docs/scale.md.
func TestABatchHandlerOnFiveConnections(t *testing.T) {
	t.Parallel()
	on(t, []string{"kafka"}, func(t *testing.T, r *route) {
		w := newWork(t, inbox.WithBatching(1000))
		w.db.SetMaxOpenConns(5)
		w.expect(ids("m", 300)...)
		r.publish(w.ids...)

		sub, err := r.subscriber(prefetchOf(4000))
		require.OK(t, err)

		router := message.NewDefaultRouter(nil)
		router.AddMiddleware(w.inbox.Middleware)
		router.AddConsumerHandler("billing", r.topic, sub, inbox.Batch(func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
			insert := "INSERT INTO " + w.db.Table("effects") + " (event) SELECT unnest($1::text[])"
			_, err := tx.ExecContext(ctx, insert, pq.Array(running.UUIDs(msgs)))

			return err
		}))
		w.run(router, sub)

		w.db.AwaitEffects(t, w.ids...)
	})
}

func TestTheMessagesOfAKeyAreHandledOneAfterAnother(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		const keys, each = 8, 40

		w := newWorkInMemory(t)

		w.expectKeys(keys, each)

		r.publish(w.ids...)

		next, at := map[string]int{}, map[string]int{}
		w.mu.Lock()
		r.start(w, options{prefetch: 64, ordered: true}, func(msg *message.Message) error {
			var k, i int
			if _, err := fmt.Sscanf(msg.UUID, "k%d-%d", &k, &i); err != nil {
				return err
			}

			key := keyOf(msg)

			w.mu.Lock()
			at[key]++
			if at[key] > 1 || next[key] != i {
				t.Errorf("%s is handled when %d is next, beside %d others of its key", msg.UUID, next[key], at[key]-1)
			}
			w.mu.Unlock()

			time.Sleep(time.Millisecond)
			w.mu.Lock()
			defer w.mu.Unlock()

			at[key]--

			if i%20 == 5 && w.runs[msg.UUID] < 3 {
				return errFails // so it is redelivered before the next one of its key
			}

			next[key] = i + 1

			return nil
		})
		w.mu.Unlock()

		w.awaitDone()
		w.requireOnce()
	})
}

func TestCloseLetsHandlersFinishAndReturnsTheRest(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		r.publish(ids("m", 20)...)

		sub, messages := r.subscribe(t, options{prefetch: 10, unhurried: true})
		held := map[string]*message.Message{}

		for _, msg := range clients.Take(t, messages, 4) {
			held[msg.UUID] = msg
		}

		closed := running.Go(sub.Close)

		for id, msg := range held {
			select {
			case <-msg.Context().Done():
				t.Errorf("the context of %s has ended", id)
			case <-time.After(100 * time.Millisecond):
			}

			msg.Ack() // still counts
		}

		_, others := r.subscribe(t, prefetchOf(30))

		require.OK(t, require.Await(t, "the end of Close", closed))

		if _, open := <-messages; open {
			t.Error("a message is dispatched after Close")
		}

		for range 16 {
			msg := require.Await(t, "the rest", others)
			if held[msg.UUID] != nil {
				t.Errorf("%s comes again, though it was acked", msg.UUID)
			}

			msg.Ack()
		}
	})
}

// Reports: watermill 568, 669.
func TestHandlersThatDoNotFinishAreGivenUpInTime(t *testing.T) {
	t.Parallel()

	brokers := []string{"kafka", "nats"} // whose subscribers wait for 3 s here
	if running.All() {                   // RabbitMQ's always waits for 30 s, which brokers/amqp tests with a fake clock
		brokers = append(brokers, "rabbitmq")
	}

	on(t, brokers, func(t *testing.T, r *route) {
		r.publish("never")

		sub, messages := r.subscribe(t, prefetchOf(10))
		msg := require.Await(t, "a message", messages)
		closed := running.Go(sub.Close)

		require.OK(t, require.Await(t, "the end of Close, although the handler never finishes", closed))
		require.Await(t, "the end of the context", msg.Context().Done())

		_, again := r.subscribe(t, prefetchOf(10))
		copied := require.Await(t, "it again", again)
		msg.Ack() // too late, so it has no effect
		copied.Ack()
	})
}
