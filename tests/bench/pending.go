package main

import (
	"context"
	"sync"
)

// pending contains the events that were published and are not completed.
type pending struct {
	mu     sync.Mutex
	events map[string]chan struct{}
	added  int
	begun  chan struct{} // closed when the first event is completed
	begin  sync.Once
}

func newPending() *pending {
	return &pending{events: make(map[string]chan struct{}), begun: make(chan struct{})}
}

func (p *pending) add(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.events[id] = make(chan struct{})
	p.added++
}

// done must be called for each event after its commit. For events that were delivered twice, it may be called twice.
func (p *pending) done(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if done := p.events[id]; done != nil {
		close(done)
		delete(p.events, id)
		p.begin.Do(func() { close(p.begun) })
	}
}

func (p *pending) left() int {
	p.mu.Lock()
	defer p.mu.Unlock()

	return len(p.events)
}

func (p *pending) awaitAll(ctx context.Context) error {
	for done := p.one(); done != nil; done = p.one() {
		if err := await(ctx, done); err != nil {
			return err
		}
	}

	return nil
}

func (p *pending) one() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, done := range p.events {
		return done
	}

	return nil
}

func await(ctx context.Context, reached <-chan struct{}) error {
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
