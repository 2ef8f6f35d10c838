package partitions_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// load is two consumers of the same events. The events are old and new, early and late, or have no time. Each event is
// delivered to both consumers at about the same time, and to one of them again.
type load struct {
	db    *testdb.DB
	stop  func()
	group sync.WaitGroup

	mu      sync.Mutex
	events  []string
	longest time.Duration
}

func startLoad(t *testing.T, db *testdb.DB, consumers ...*inbox.Inbox) *load {
	t.Helper()

	stopped := make(chan struct{})
	l := &load{db: db, stop: sync.OnceFunc(func() { close(stopped) })}
	t.Cleanup(func() {
		l.stop()
		l.group.Wait()
	})

	queues := make([]chan string, len(consumers))

	for i, ib := range consumers {
		queues[i] = make(chan string, 1)

		l.group.Go(func() {
			for id := range queues[i] {
				l.deliver(t, ib, id)
			}
		})
	}

	l.group.Go(func() {
		// Without a pace, the load takes the processor from the upkeep, and every further event makes the test longer.
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()

		for {
			event := l.next()
			for _, queue := range queues {
				queue <- event
			}

			queues[0] <- l.any()

			select {
			case <-stopped:
				for _, queue := range queues {
					close(queue)
				}

				return
			case <-pace.C:
			}
		}
	})
	require.Eventually(t, "events are handled", func() bool { return l.count() > 10 })

	return l
}

// deliver delivers an event, which must succeed whatever the upkeep does, and records the longest time.
func (l *load) deliver(t *testing.T, ib *inbox.Inbox, id string) {
	start := time.Now()

	isRejectedBy := func(err error, constraint string) bool {
		return err != nil && id > eventAt(time.Now()) && strings.Contains(err.Error(), constraint)
	}

	// An event from the future is rejected while its partition is being made, and a broker would redeliver it.
	err := deliver(ib, l.db, id)
	for isRejectedBy(err, "partitions_being_made") {
		err = deliver(ib, l.db, id)
	}

	// These rejections use up the retries, and the last retry may wait for the ATTACH. Then the partition exists.
	if isRejectedBy(err, `"inbox_p_default" violates partition constraint`) {
		err = deliver(ib, l.db, id)
	}

	if err != nil {
		t.Errorf("event %s fails: %v", id, err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.longest = max(l.longest, time.Since(start))
}

// next returns a new event.
func (l *load) next() string {
	l.mu.Lock()
	defer l.mu.Unlock()

	var event string

	switch n := len(l.events); n % 4 {
	case 0:
		event = eventAt(time.Now())
	case 1:
		event = eventAt(time.Now().Add(rand.N(20*day) - 10*day))
	case 2:
		event = fmt.Sprint("untimed-", n)
	default:
		event = eventAt([]time.Time{time.UnixMilli(rand.Int64N(1000)), time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)}[rand.IntN(2)])
	}

	l.events = append(l.events, event)

	return event
}

// any returns an event that was delivered before.
func (l *load) any() string {
	l.mu.Lock()
	defer l.mu.Unlock()

	return l.events[rand.IntN(len(l.events))]
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()

	return len(l.events)
}

// stopAndCheck stops the consumers, delivers everything once more, and fails unless each event has one effect.
func (l *load) stopAndCheck(t *testing.T) {
	t.Helper()
	l.stop()
	l.group.Wait()

	ib := l.db.NewUnmigrated(t, consumer)

	var errs []error
	for _, event := range l.events {
		errs = append(errs, deliver(ib, l.db, event))
	}

	require.OK(t, errors.Join(errs...))
	l.db.RequireOnce(t, l.events...)
	t.Logf("%d events, longest delivery %s", len(l.events), l.longest)
}
