package prefetch_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

var errFails = errors.New("it fails")

// Reports: watermill 414, parallel-consumer 35.
func TestARecordThatAlwaysFailsHoldsUpNoneOfTenThousand(t *testing.T) {
	t.Parallel()

	const failing = "r-100"

	tp := sharedTopic(t, 1, nil)
	w := newWorkInMemory(t)
	w.expect(ids("r", 10_000)...)
	tp.publish(0, w.ids...)
	stopWatching := tp.watch(w)

	var mended atomic.Bool
	begin := time.Now()
	w.start(tp.subscriber(tp.config()), tp.name, failUntil(&mended, failing))

	w.awaitDone(failing)
	require.Eventually(t, "it is tried again and again", func() bool { return w.runsOf(failing) > 3 })

	if runs, most := w.runsOf(failing), int(time.Since(begin)/(100*time.Millisecond))+1; runs > most {
		t.Errorf("it was tried %d times in %s, want at most %d times", runs, time.Since(begin), most)
	}

	tp.awaitCommitted(map[int32]int64{0: 100})
	mended.Store(true)
	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

func TestAFullWindowPausesItsPartitionAndNoOther(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2, nil)
	w := newWorkInMemory(t)
	slow, quick := ids("slow", 500), ids("quick", 2000)
	w.expect(append(slow, quick...)...)
	tp.publish(0, slow[:250]...)
	tp.publish(1, quick[:1000]...)
	stopWatching := tp.watch(w)

	lasts := 3 * time.Second
	if !short {
		lasts = 30 * time.Second
	}

	release := make(chan struct{})
	released := sync.OnceFunc(func() { close(release) })

	stop := w.start(tp.subscriber(tp.config(), kafka.WithPrefetch(16)), tp.name, func(msg *message.Message) error {
		if msg.Payload[0] == 's' {
			<-release
		}

		return nil
	})
	t.Cleanup(stop)
	t.Cleanup(released)

	w.awaitDoneCount(1000) // those of the other partition
	time.Sleep(lasts)      // the partition is paused meanwhile
	tp.publish(0, slow[250:]...)
	tp.publish(1, quick[1000:]...)
	w.awaitDoneCount(2000)

	w.mu.Lock()
	started := len(w.runs) - 2000
	w.mu.Unlock()

	if started < 8 || started > 16 {
		t.Errorf("%d slow records were dispatched, want a window of 8 to 16", started)
	}

	released()
	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

// Reports: parallel-consumer 35, 647, where the window grew without limit behind one slow record.
func TestTheWindowIsBoundedInDistance(t *testing.T) {
	t.Parallel()

	const distance = 1 << 14

	tp := sharedTopic(t, 2, nil)
	tp.publish(0, ids("r", distance+2000)...)

	_, messages := sole(t, tp)
	first := require.Await(t, "the first", messages)

	for range distance - 1 {
		require.Await(t, "those behind it", messages).Ack()
	}

	select {
	case msg := <-messages:
		t.Fatalf("%s comes, too", msg.UUID)
	case <-time.After(2 * time.Second):
	}

	tp.awaitCommitted(map[int32]int64{})

	tp.publish(1, "other")
	require.Equal(t, "what comes from the other partition", require.Await(t, "it", messages).UUID, "other")
	first.Ack()

	for range 2000 {
		require.Await(t, "the rest", messages).Ack()
	}

	tp.awaitCommitted(map[int32]int64{0: distance + 2000})
}

func TestTheRecordsOfAKeyAreHandledOneAfterAnother(t *testing.T) {
	t.Parallel()

	const keys, each = 10, 100

	tp := sharedTopic(t, 1, nil)
	w := newWorkInMemory(t)
	next := map[string]int{}

	records := []*sarama.ProducerMessage{}

	for i := range each {
		for k := range keys {
			id := fmt.Sprintf("%d-%d", k, i)
			w.expect(id)
			records = append(records, tp.record(0, fmt.Sprint(k), id))
		}
	}

	tp.send(records)

	var side, most int

	w.start(tp.subscriber(tp.config()), tp.name, func(msg *message.Message) error {
		var k string

		var i int

		if _, err := fmt.Sscanf(msg.UUID, "%1s-%d", &k, &i); err != nil {
			return err
		}

		w.mu.Lock()
		defer w.mu.Unlock()

		side++
		most = max(most, side)
		want := next[k]

		w.mu.Unlock()
		time.Sleep(time.Millisecond)
		w.mu.Lock()

		side--

		if i != want {
			t.Errorf("key %s: %d is handled before %d is done", k, i, want)
		}

		if i%10 == 3 && w.runs[msg.UUID] == 1 {
			return errFails // so it is redelivered before the next one of its key
		}

		next[k] = i + 1

		return nil
	})

	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	w.requireOnce()

	if most < keys/2 {
		t.Errorf("at most %d at a time, with %d keys", most, keys)
	}
}

func TestOneAtATimeIsThePartitionsOrder(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, ids("r", 200)...)

	_, messages := sole(t, tp, kafka.WithPrefetch(1))

	for i := 0; i < 200; {
		msg := require.Await(t, "a message", messages)
		require.Equal(t, "the next", msg.UUID, fmt.Sprintf("r-%d", i))

		if i%50 == 10 {
			msg.Nack()

			msg = require.Await(t, "it again", messages)
			require.Equal(t, "what comes after a nack", msg.UUID, fmt.Sprintf("r-%d", i))
		}

		msg.Ack()

		i++
	}

	tp.awaitCommitted(tp.ends())
}
