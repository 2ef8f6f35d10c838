// Package plugin implements inbox.Plugin. It follows a router's subscriptions, which tell when the router runs and
// which handlers it has. A router does not stop before the channels of its subscriptions are closed, so the last
// channel stays open until the background work has ended.
//
// Routers.mu guards the state of all routers.
package plugin

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Routers are the routers that have the plugin of one inbox. It is safe for concurrent use.
type Routers struct {
	// Work runs once for each running router.
	Work func(ctx context.Context)
	// Grace limits the wait for running messages after a router's last subscription has ended. It must be short,
	// because a message may be waiting for the router to close its publisher. The work then gets three times as long to
	// end.
	Grace time.Duration

	inUse atomic.Bool

	mu      sync.Mutex
	running map[*router]bool
}

// Add attaches the plugin to a router whose handlers have not started.
func (rs *Routers) Add(r *message.Router) {
	rs.inUse.Store(true)

	followed := &router{
		all:           rs,
		Router:        r,
		subscriptions: make(map[*subscription]bool),
		unassigned:    make(map[string]int),
	}
	r.AddSubscriberDecorators(func(sub message.Subscriber) (message.Subscriber, error) {
		return subscriber{sub, followed}, nil
	})
}

// InUse reports whether any router has ever had the plugin.
func (rs *Routers) InUse() bool { return rs.inUse.Load() }

// HaveStopped reports whether routers have run, and none is running now.
func (rs *Routers) HaveStopped() bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	haveRun := rs.running != nil // startWork creates the map for the first router

	return haveRun && len(rs.running) == 0
}

// Handlers returns the names of the running handlers, and for each handler whether it has had a message.
//
// Only a message tells which subscription belongs to which handler. So a handler that stops without any message stays
// listed while a subscription that could be its own is still waiting for a first message.
func (rs *Routers) Handlers() map[string]bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	handlers := make(map[string]bool)

	for r := range rs.running {
		newestQuiet := 0 // the number of the newest subscription that has had no message

		for s := range r.subscriptions {
			if s.handler == "" {
				newestQuiet = max(newestQuiet, s.number)
			} else {
				handlers[s.handler] = true
			}
		}

		for name, since := range r.unassigned {
			if since <= newestQuiet && !handlers[name] {
				handlers[name] = false
			}
		}
	}

	return handlers
}

type router struct {
	*message.Router

	all           *Routers
	subscriptions map[*subscription]bool
	begun         int // the number of subscriptions so far
	// unassigned has the handlers that have had no message, each with the number of the first subscription that could
	// belong to it.
	unassigned map[string]int
	unanswered inFlight // the messages of ended subscriptions
	stopWork   func()
}

type subscription struct {
	number  int
	handler string // "" until the first message
}

// begin adds a subscription. It runs inside Router.RunHandlers, whose lock makes Router.Handlers safe.
func (r *router) begin() *subscription {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()

	r.begun++
	if len(r.subscriptions) == 0 {
		r.startWork()
	}

	names := r.Handlers()
	for s := range r.subscriptions {
		delete(names, s.handler)
	}

	maps.DeleteFunc(r.unassigned, func(name string, _ int) bool { return names[name] == nil })

	for name := range names {
		if r.unassigned[name] == 0 {
			r.unassigned[name] = r.begun
		}
	}

	s := &subscription{number: r.begun}
	r.subscriptions[s] = true

	return s
}

// startWork starts the work once all handlers have subscribed, so a router that fails to start does no work. The caller
// holds the lock.
func (r *router) startWork() {
	ctx, cancel := context.WithCancel(context.Background())

	ended := make(chan struct{})

	go func() {
		defer close(ended)

		select {
		case <-r.Running():
		case <-ctx.Done():
		}

		if r.IsRunning() {
			r.all.Work(ctx)
		}
	}()

	r.stopWork = func() {
		cancel()

		select {
		case <-ended:
		case <-time.After(3 * r.all.Grace):
		}
	}

	if r.all.running == nil {
		r.all.running = make(map[*router]bool)
	}

	r.all.running[r] = true
}

func (r *router) assign(s *subscription, handler string) {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()

	s.handler = handler
	delete(r.unassigned, handler)
}

// end removes a subscription. After the last subscription, it waits for the router's messages and then for the end of
// the work.
func (r *router) end(s *subscription, messages inFlight) {
	r.all.mu.Lock()

	delete(r.subscriptions, s)
	r.unanswered = r.unanswered.add(messages...)

	if len(r.subscriptions) > 0 {
		r.all.mu.Unlock()

		return
	}

	unanswered := r.unanswered
	stopWork := r.stopWork
	r.unanswered = nil
	delete(r.all.running, r)
	r.all.mu.Unlock()

	unanswered.await(r.all.Grace)
	stopWork()
}
