package prefetch_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

const (
	nackPause         = 100 * time.Millisecond
	unmarshalPause    = time.Second
	redeliveryTimeout = 5 * time.Second
)

var errRevoked = errors.New("revoked")

// broker remembers what it was told, as "ack 1", "nack 2", "return 3".
type broker struct {
	back time.Duration // what Nack returns

	mu       sync.Mutex
	told     []string
	unusable map[string]bool // cannot be unmarshaled
	slow     chan struct{}   // Ack waits for it, if it is not nil
	nacked   func()          // is called by Nack, if it is not nil
}

func (b *broker) tell(what, name string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.told = append(b.told, what+" "+name)
}

func (b *broker) all() []string {
	b.mu.Lock()
	defer b.mu.Unlock()

	return append([]string{}, b.told...)
}

// mend has a message be readable from now on.
func (b *broker) mend(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	delete(b.unusable, name)
}

type delivered struct {
	*broker
	name string
}

func (d delivered) Unmarshal() (*message.Message, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.unusable[d.name] {
		return nil, errors.New("cannot be read")
	}

	return message.NewMessage(d.name, nil), nil
}

func (d delivered) Ack() {
	if d.slow != nil {
		<-d.slow
	}

	d.tell("ack", d.name)
}

func (d delivered) Nack() time.Duration {
	d.tell("nack", d.name)

	if d.nacked != nil {
		d.nacked()
	}

	return d.back
}

func (d delivered) Return() { d.tell("return", d.name) }

func (d delivered) Fields() watermill.LogFields { return nil }

// subscription is one with a broker, in a synctest bubble.
type subscription struct {
	*testing.T
	*prefetch.Subscription
	broker *broker
}

// inBubble runs a test on a clock of its own. The bubble fails if a goroutine is left at the end.
func inBubble(t *testing.T, opts prefetch.Options, test func(s *subscription)) {
	t.Helper()

	synctest.Test(t, func(t *testing.T) {
		opts.NackPause = nackPause
		opts.UnmarshalPause = unmarshalPause
		opts.RedeliveryTimeout = redeliveryTimeout

		if opts.Logger == nil {
			opts.Logger = watermill.NopLogger{}
		}

		if opts.Distance == 0 {
			opts.Distance = 1000
		}

		s := &subscription{t, prefetch.New(opts), &broker{unusable: map[string]bool{}}}
		test(s)
		s.Close()

		if _, open := <-s.Messages(); open {
			t.Error("a message after Close")
		}
	})
}

func (s *subscription) open() *prefetch.Source {
	return s.Open(prefetch.SourceOptions{})[0]
}

// openMarked returns a source and where it would go on, 0 at first.
func (s *subscription) openMarked() (*prefetch.Source, *atomic.Int64) {
	marked := new(atomic.Int64)

	return s.Open(prefetch.SourceOptions{Mark: marked.Store})[0], marked
}

func (s *subscription) delivery(name, key string) prefetch.Delivery {
	next, _ := strconv.ParseInt(name, 10, 64)

	return prefetch.Delivery{BrokerMessage: delivered{s.broker, name}, Context: context.Background(), Key: key, Next: next + 1}
}

// offer delivers messages of one key, and returns how many were taken in.
func (s *subscription) offer(src *prefetch.Source, key string, names ...string) int {
	for i, name := range names {
		if !src.Offer(src.Prepare(s.delivery(name, key))) {
			return i
		}
	}

	return len(names)
}

// dispatched returns what can be taken now.
func (s *subscription) dispatched() []*message.Message {
	var messages []*message.Message

	for {
		synctest.Wait()

		select {
		case msg := <-s.Messages():
			messages = append(messages, msg)
		default:
			return messages
		}
	}
}

// expect takes what is dispatched now, which has to be these.
func (s *subscription) expect(names ...string) []*message.Message {
	s.Helper()

	messages := s.dispatched()
	got := []string{}

	for _, msg := range messages {
		got = append(got, msg.UUID)
	}

	if !equal(got, names) {
		s.Fatalf("dispatched %q, want %q", got, names)
	}

	return messages
}

func (s *subscription) expectTold(what ...string) {
	s.Helper()
	synctest.Wait()

	if told := s.broker.all(); !equal(told, what) {
		s.Fatalf("the broker was told %q, want %q", told, what)
	}
}

func equal(a, b []string) bool {
	if len(a) != len(b) {
		return false
	}

	for i := range a {
		if a[i] != b[i] {
			return false
		}
	}

	return true
}
