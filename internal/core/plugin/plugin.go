// Package plugin implements inbox.Plugin. It follows a router's subscriptions, which tell when the router runs and
// which handlers it has. A router does not stop before the channels of its subscriptions are closed, so the last
// channel stays open until the background work has ended.
//
// Routers.mu guards the state of all routers.
package plugin

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// Routers are the routers that have the plugin of one inbox. It is safe for concurrent use.
type Routers struct {
	// Work runs once for each running router.
	Work func(ctx context.Context)
	// Grace limits the wait for running messages after a router's last subscription has ended. It must be short,
	// because a message may be waiting for the router to close its publisher. The work then gets three times as long to
	// end.
	Grace time.Duration
	// Concurrent asks the subscribers of brokers/ for many messages in flight, which batches need.
	Concurrent bool

	inUse atomic.Bool

	mu      sync.Mutex
	running map[*router]bool
}

// Add attaches the plugin to a router whose handlers have not started. The result must get all handlers before they
// start. Later, the router's decorators may hide their subscribers.
func (rs *Routers) Add(r *message.Router) (noteHandlers func([]inspect.Handler)) {
	rs.inUse.Store(true)

	followed := &router{
		all:           rs,
		Router:        r,
		subscriptions: make(map[*subscription]bool),
		unassigned:    make(map[string]int),
		subscribers:   make(map[string]msgstate.Subscriber),
	}

	r.AddSubscriberDecorators(func(sub message.Subscriber) (message.Subscriber, error) {
		return subscriber{sub, followed}, nil
	})

	return followed.inspectSubscribers
}

// InUse reports whether any router has ever had the plugin.
func (rs *Routers) InUse() bool { return rs.inUse.Load() }

// HaveStopped reports whether routers have run, and all of them are stopping or have stopped.
func (rs *Routers) HaveStopped() bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	for r := range rs.running {
		if !r.isStopping() {
			return false
		}
	}

	return rs.running != nil // startWork creates the map for the first router
}
