package heartbeat

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/readiness"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Consumer has what this process knows about one consumer: its counters, running attempts and subscriptions, and a
// message that is stuck. Handlers update it, and the [Writer] reads it with observe and ready for each heartbeat. It is
// safe for concurrent use.
type Consumer struct {
	Succeeded, Failed, Duplicates atomic.Int64
	Failures                      Failures

	isHandler bool // the consumer is a handler of a router with inbox.Plugin

	// A probe says whether a subscription can receive messages. A subscriber of the inbox passes its probe to
	// Subscribe. If the middleware is used alone, the probe comes from a message's context instead.
	probe    atomic.Pointer[readiness.Probe] // the subscription's probe, if the middleware is used alone
	isProbed atomic.Bool                     // probe is up to date, so messages need not be searched

	mu            sync.Mutex
	running       map[Attempt]struct{}
	attempts      uint64 // the number of attempts begun so far
	postponed     int64  // the number of attempts that inbox.RetryAfter has ended; Failed excludes them
	subscriptions []*readiness.Probe
	hasSubscribed bool
	stuck         stuckMessage
	streak        streak
}

// Attempt is a running attempt.
type Attempt struct {
	consumer *Consumer
	number   uint64 // attempts are numbered in the order in which they begin
	eventID  string
	began    time.Time
	queued   *QueueTime
	stored   bool

	earlierSuccesses int64 // the consumer's successes when the attempt began
}

// Begin notes the beginning of an attempt. stored means that the attempt is at a stored message, so that the broker
// does not wait for its end. queued measures how long the attempt waits behind other handlers. The caller must call End
// once.
func (c *Consumer) Begin(eventID string, stored bool, queued *QueueTime) Attempt {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.running == nil {
		c.running = make(map[Attempt]struct{})
	}

	c.streak.noteAttempt(eventID, c.totals())

	c.attempts++
	a := Attempt{
		consumer: c,
		number:   c.attempts,
		eventID:  eventID,
		began:    time.Now(),
		queued:   queued,
		stored:   stored,

		earlierSuccesses: c.Succeeded.Load(),
	}
	c.running[a] = struct{}{}

	return a
}

// End notes the end of the attempt.
func (a Attempt) End() {
	a.consumer.mu.Lock()
	defer a.consumer.mu.Unlock()

	delete(a.consumer.running, a)
}

// NotePostponed counts an attempt that inbox.RetryAfter has ended. It neither extends nor ends a series of failures.
func (c *Consumer) NotePostponed(eventID string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.postponed++
	c.streak.forgetAttempt(eventID)
}

// lasted returns the attempt's duration so far. If the consumer has had a success meanwhile, the time spent waiting
// behind other handlers is an ordinary backlog, and is left out. Without a success that time counts, because other
// consumers may be starving this consumer.
func (a Attempt) lasted() time.Duration {
	var backlog time.Duration
	if a.consumer.Succeeded.Load() > a.earlierSuccesses {
		backlog = a.queued.Total()
	}

	return time.Since(a.began) - backlog
}

// Subscribe counts a subscription of the inbox's subscriber until end is called. probe may be nil.
func (c *Consumer) Subscribe(probe *readiness.Probe) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.subscriptions = append(c.subscriptions, probe)
	c.hasSubscribed = true

	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()

		i := slices.Index(c.subscriptions, probe)
		c.subscriptions = slices.Delete(c.subscriptions, i, i+1)
	}
}

// NoteSubscriptionOf remembers the subscription that has delivered a message to the middleware alone. It searches the
// context of the first message, and again while that subscription is not ready, since another may have replaced it.
func (c *Consumer) NoteSubscriptionOf(messageCtx context.Context) {
	if !c.isProbed.Load() {
		c.isProbed.Store(true)
		c.probe.Store(readiness.From(messageCtx))
	}
}

// probes returns the probes of the consumer's subscriptions. Elements may be nil.
func (c *Consumer) probes() []*readiness.Probe {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.hasSubscribed {
		return slices.Clone(c.subscriptions)
	}

	return []*readiness.Probe{c.probe.Load()}
}

// ready returns why the consumer cannot receive the messages of some subscription, or nil. handlerRuns says that a
// router with inbox.Plugin currently runs a handler with the consumer's name.
func (c *Consumer) ready(handlerRuns bool) error {
	probes := c.probes()
	if len(probes) == 0 || (c.isHandler && !handlerRuns) {
		return readiness.ErrEnded
	}

	for _, p := range probes {
		if err := p.Err(); err != nil {
			c.isProbed.Store(false) // the next message may come from a new subscription, see NoteSubscriptionOf

			return err
		}
	}

	return nil
}

// stuckMessage is a message that can be neither handled nor stored, so that the broker delivers it again and again.
type stuckMessage struct {
	eventID, cause string
	first, last    time.Time
}

// maxRepeatPause is the longest pause between two failures that count as one lasting problem.
const maxRepeatPause = time.Minute

// NoteStuck notes that a message had to go back to the broker, because it could not be stored. Call it for each
// delivery.
func (c *Consumer) NoteStuck(eventID string, cause error) {
	now := time.Now()

	c.mu.Lock()
	defer c.mu.Unlock()

	if now.Sub(c.stuck.last) > maxRepeatPause {
		c.stuck.first = now
	}

	c.stuck.eventID = identity.Printable(eventID)
	c.stuck.cause = identity.LastError(cause)
	c.stuck.last = now
}

func (c *Consumer) totals() Counts {
	return Counts{Succeeded: c.Succeeded.Load(), Failed: c.Failed.Load(), Duplicates: c.Duplicates.Load()}
}

// observe returns the consumer's totals and its present state.
func (c *Consumer) observe() (s ConsumerState) {
	s.Counts = c.totals()

	c.mu.Lock()
	defer c.mu.Unlock()

	s.Subscribed = len(c.subscriptions) > 0
	s.Unsubscribed = c.hasSubscribed && len(c.subscriptions) == 0
	s.isOneStoredEvent = s.Subscribed && c.streak.isOneEvent(s.Counts)

	if s.isOneStoredEvent && c.streak.isFailing(s.Counts) {
		s.RetriedEventID = identity.Printable(c.streak.eventID)
	}

	s.postponed = c.postponed
	s.Failed += c.postponed // readers get the same count as the hook Failed

	// Take the first probe that is not nil.
	probe := cmp.Or(c.subscriptions...)
	if probe == nil {
		probe = c.probe.Load()
	}

	if probe != nil {
		s.Topic = identity.Printable(probe.Topic)
	}

	s.Running = len(c.running)
	c.observeLongestAttempt(&s)

	if time.Since(c.stuck.last) <= maxRepeatPause {
		s.StuckFor = c.stuck.last.Sub(c.stuck.first)
		s.StuckEventID = c.stuck.eventID
		s.StuckError = c.stuck.cause
	}

	return s
}

// NormalAttempt is how long an attempt may keep a message of the broker waiting before it counts as stalled.
const NormalAttempt = time.Minute

// observeLongestAttempt describes the longest running attempt in s. The caller holds mu.
func (c *Consumer) observeLongestAttempt(s *ConsumerState) {
	byNumber := func(a, b Attempt) int { return cmp.Compare(a.number, b.number) }
	stallsBroker := false

	for i, a := range slices.SortedFunc(maps.Keys(c.running), byNumber) {
		lasted := a.lasted()

		if i == 0 || lasted > s.LongestAttempt {
			s.LongestAttempt = lasted
			s.LongestEventID = identity.Printable(a.eventID)
			s.LongestStored = a.stored
		}

		if !a.stored && lasted > NormalAttempt {
			stallsBroker = true
		}
	}

	// A long attempt at a stored message must not hide a shorter attempt that stalls the broker.
	if stallsBroker {
		s.LongestStored = false
	}
}
