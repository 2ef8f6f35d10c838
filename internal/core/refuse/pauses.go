package refuse

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

const (
	// freeRepeats is how often an event is repeated at once after an [ownFailure]. That failure may be transient, and a
	// pause can use up the deliveries that a broker allows.
	freeRepeats = 4
	// maxPaused bounds the memory, because a process never learns that a poison queue or another process has taken an
	// event.
	maxPaused = 10_000
)

// Pauses keeps refusals from causing a storm. A refused handler will probably be refused again, after it has repeated
// its calls to other services, so it is called for that event only once in each pause. Pauses is safe for concurrent
// use, and takes no lock for an event that was not refused.
type Pauses struct {
	Length time.Duration

	count  atomic.Int64
	events sync.Map // *pause by identity.Key
}

// pause is the state of one refused event.
type pause struct {
	ended chan struct{} // closed when the event is forgotten

	mu          sync.Mutex // guards the fields below
	refusal     *Error
	until       time.Time
	ownFailures int
}

// Note gets the error of each call for an event, or nil.
func (ps *Pauses) Note(key identity.Key, err error) {
	if !Is(err) {
		ps.forget(key)

		return
	}

	p := ps.add(key)

	p.mu.Lock()
	defer p.mu.Unlock()

	errors.As(err, &p.refusal)
	p.until = time.Now().Add(ps.Length)

	if errors.As(err, new(ownFailure)) && p.ownFailures < freeRepeats {
		p.ownFailures++
		p.until = time.Time{}
	}
}

// Left returns the rest of an event's pause, or 0.
func (ps *Pauses) Left(key identity.Key) time.Duration {
	p := ps.find(key)
	if p == nil {
		return 0
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	return max(time.Until(p.until), 0)
}

// Has reports whether the last call for an event was refused.
func (ps *Pauses) Has(key identity.Key) bool { return ps.find(key) != nil }

// Await waits until the handler may be called for an event. If ctx ends earlier, it returns the event's last refusal.
func (ps *Pauses) Await(ctx context.Context, key identity.Key) error {
	for p := ps.find(key); p != nil; p = ps.find(key) {
		left, refusal := p.takeTurn(ps.Length)
		if left <= 0 {
			return nil
		}

		select {
		case <-ctx.Done():
			return refusal
		case <-p.ended:
		case <-time.After(left):
		}
	}

	return nil
}

// takeTurn returns the rest of the pause. If the pause is over, it begins the next pause, so that only one of the
// event's waiting copies goes on.
func (p *pause) takeTurn(length time.Duration) (left time.Duration, refusal error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	left = time.Until(p.until)
	if left <= 0 {
		p.until = time.Now().Add(length)
	}

	return left, p.refusal
}

func (ps *Pauses) find(key identity.Key) *pause {
	if ps.count.Load() == 0 {
		return nil
	}

	found, _ := ps.events.Load(key)
	p, _ := found.(*pause)

	return p
}

// add returns the pause of an event. If there are too many events, it forgets an arbitrary other event, whose next
// call then comes early.
func (ps *Pauses) add(key identity.Key) *pause {
	found, isKnown := ps.events.LoadOrStore(key, &pause{ended: make(chan struct{})})

	if !isKnown && ps.count.Add(1) > maxPaused {
		for other := range ps.events.Range {
			if other != key {
				ps.forget(other.(identity.Key))

				break
			}
		}
	}

	return found.(*pause)
}

func (ps *Pauses) forget(key identity.Key) {
	if ps.count.Load() == 0 {
		return
	}

	if p, found := ps.events.LoadAndDelete(key); found {
		ps.count.Add(-1)
		close(p.(*pause).ended)
	}
}
