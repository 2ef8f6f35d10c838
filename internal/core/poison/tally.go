package poison

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	// maxCounted bounds a tally, which never learns that another process has finished a message.
	maxCounted = 10_000
	// minLifetime is how long a full tally ignores further messages before it starts afresh. Meanwhile the counted
	// messages can reach their limit.
	minLifetime = 10 * time.Minute
)

// tally counts deliveries by message. It may count too few, but never too many. It is safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	counts map[messageKey]int
	since  time.Time
}

// messageKey includes the payload, because the messages of other producers than Watermill have no UUID.
type messageKey struct{ uuid, payload uint64 }

var seed = maphash.MakeSeed()

func keyOf(msg *message.Message) messageKey {
	return messageKey{uuid: maphash.String(seed, msg.UUID), payload: maphash.Bytes(seed, msg.Payload)}
}

// add returns the message's new count, or 0 if the tally is full.
func (t *tally) add(msg *message.Message) int {
	key := keyOf(msg)

	t.mu.Lock()
	defer t.mu.Unlock()

	isExhausted := len(t.counts) == maxCounted && time.Since(t.since) > minLifetime
	if t.counts == nil || isExhausted {
		t.counts = make(map[messageKey]int)
		t.since = time.Now()
	}

	if t.counts[key] > 0 || len(t.counts) < maxCounted {
		t.counts[key]++
	}

	return t.counts[key]
}

// take reports whether a message's count has reached the limit, and then forgets the message.
func (t *tally) take(msg *message.Message, limit int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.counts) == 0 {
		return false
	}

	key := keyOf(msg)
	if t.counts[key] < limit {
		return false
	}

	delete(t.counts, key)

	return true
}

// streak measures for how long an error has kept occurring. It is safe for concurrent use.
type streak struct {
	mu          sync.Mutex
	first, last time.Time
}

// maxStreakGap is longer than a delivery whose retries all wait for a publisher's timeout.
const maxStreakGap = 10 * time.Minute

// extend notes an occurrence, and returns the streak's length.
func (s *streak) extend() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	if now.Sub(s.last) > maxStreakGap {
		s.first = now
	}

	s.last = now

	return now.Sub(s.first)
}
