package store

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// turns is a gate's queue, with a line for each of the service's handlers. The line with the fewest places goes next,
// so that one handler's backlog does not delay the other handlers. gate.mu guards it.
type turns struct {
	lines   map[LineName]*line
	waiting list.List // the lines that have waiters; the front has waited longest for its turn
	active  int       // the number of lines that have a place

	expected atomic.Int64 // handlers that have had no message yet; changed without the lock

	// The line that has most recently run out of transactions, and when.
	lastIdle *line
	idleAt   time.Time
}

// LineName identifies the handler whose messages wait in one line for a connection.
type LineName struct{ Handler, Topic string }

// LineOf returns the line for a message's context. The consumer's name serves only outside a router, because
// inbox.WithConsumer can give one handler many names, or many handlers one name.
func LineOf(ctx context.Context, consumer string) LineName {
	return LineName{Handler: cmp.Or(message.HandlerNameFromCtx(ctx), consumer), Topic: message.SubscribeTopicFromCtx(ctx)}
}

// line has the transactions of one handler.
type line struct {
	name     LineName
	admitted int
	waiters  []waiter // in order of arrival

	position  *list.Element // in turns.waiting; nil without waiters
	waitsFrom time.Time     // when the line began to wait for its next turn
	heldSince time.Time     // since when the pool's other users have kept its first waiter out, or zero

	queueing queueing
}

// lineOf returns a handler's line, which is new if the handler is unknown.
func (q *turns) lineOf(name LineName) *line {
	if q.lines == nil {
		q.lines = make(map[LineName]*line)
	}

	if q.lines[name] == nil {
		q.lines[name] = &line{name: name}
	}

	return q.lines[name]
}

// add puts a waiter at the end of its line, and returns the line.
func (q *turns) add(w waiter) *line {
	l := q.lineOf(w.line)
	l.waiters = append(l.waiters, w)

	if l.position == nil {
		l.position = q.waiting.PushBack(l)
		l.waitsFrom = time.Now()
	}

	return l
}

func (q *turns) isEmpty() bool { return q.waiting.Len() == 0 }

// oldest returns the line that has waited longest for its turn. The queue must not be empty.
func (q *turns) oldest() *line { return q.waiting.Front().Value.(*line) }

// smallest returns the waiting line with the fewest places. It stops at the first line without a place, so the pool's
// size bounds its work. The queue must not be empty.
func (q *turns) smallest() *line {
	best := q.oldest()

	for e := q.waiting.Front(); e != nil && best.admitted > 0; e = e.Next() {
		if l := e.Value.(*line); l.admitted < best.admitted {
			best = l
		}
	}

	return best
}

// admit gives a place to the first waiter of a line.
func (q *turns) admit(l *line) {
	close(l.waiters[0].turn)

	if l.admitted == 0 {
		q.active++
	}

	l.admitted++
	l.waiters = l.waiters[1:]
	l.waitsFrom = time.Now()
	l.heldSince = time.Time{}

	q.waiting.MoveToBack(l.position)
	q.tidy(l)
}

// release takes a place from a line.
func (q *turns) release(name LineName) {
	l := q.lines[name]
	l.admitted--

	if l.admitted == 0 {
		q.active--
	}

	if l.admitted == 0 && len(l.waiters) == 0 {
		q.lastIdle = l
		q.idleAt = time.Now()
	}

	q.tidy(l)
}

// remove takes a waiter out of its line, and reports whether it was still there.
func (q *turns) remove(name LineName, turn chan struct{}) bool {
	l := q.lines[name]

	i := slices.IndexFunc(l.waiters, func(w waiter) bool { return w.turn == turn })
	if i < 0 {
		return false
	}

	l.waiters = slices.Delete(l.waiters, i, i+1)
	q.tidy(l)

	return true
}

// maxIdleLines bounds the remembered lines without a place, because a program may invent names.
const maxIdleLines = 64

// tidy takes a line without waiters out of the queue, and may forget it.
func (q *turns) tidy(l *line) {
	if len(l.waiters) > 0 {
		return
	}

	if l.position != nil {
		q.waiting.Remove(l.position)
		l.position = nil
		l.waiters = nil
		l.heldSince = time.Time{}
		l.queueing.end()
	}

	if l.admitted == 0 && len(q.lines)-q.active > maxIdleLines {
		delete(q.lines, l.name)
	}
}

const (
	// smallestRoomyPool is the smallest pool that can afford a free place for a handler without messages.
	smallestRoomyPool = 8
	// linger is how long a smaller pool keeps the place for a handler's next message.
	linger = 50 * time.Millisecond
)

// spare returns how many of the pool's connections a waiting line must leave free.
func (q *turns) spare(l *line, poolSize int) int {
	if q.mustLeavePlace(l, poolSize) {
		return 2
	}

	return 1
}

// mustLeavePlace reports whether a waiting line must leave the last place to a handler that has none. Otherwise each
// message of a quick handler would wait for the end of a slow transaction, or for ever beside a hung handler.
func (q *turns) mustLeavePlace(l *line, poolSize int) bool {
	switch {
	case l.admitted == 0:
		return false
	case poolSize >= smallestRoomyPool:
		return len(q.lines) > q.active || q.expected.Load() > 0
	default:
		return time.Since(q.idleAt) < linger && q.lastIdle.admitted == 0
	}
}
