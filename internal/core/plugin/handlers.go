package plugin

import "maps"

// Handlers returns the names of the running handlers, and for each handler whether it has had a message.
//
// Only a message tells which subscription belongs to which handler. So a handler that stops without any message stays
// listed while a subscription that could be its own is still waiting for a first message.
//
// For example, a router with the handlers A and B begins two subscriptions, and both handlers are listed with false. A
// message for A on one subscription turns A to true. If the other subscription then ends without a message, no
// subscription is left that could belong to B, so B is no longer listed.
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

		for name, firstPossible := range r.unassigned {
			mayStillRun := firstPossible <= newestQuiet
			if mayStillRun && !handlers[name] {
				handlers[name] = false
			}
		}
	}

	return handlers
}

// assign records the handler of a subscription, which its first message has revealed.
func (r *router) assign(s *subscription, handler string) {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()

	s.handler = handler
	delete(r.unassigned, handler)
}

// updateUnassigned is called when a subscription begins. It forgets the handlers that the router no longer has, and
// adds the router's new handlers to r.unassigned. The caller holds the lock.
func (r *router) updateUnassigned() {
	names := r.Handlers() // the method of Watermill's router, which returns a copy
	for s := range r.subscriptions {
		delete(names, s.handler)
	}

	maps.DeleteFunc(r.unassigned, func(name string, _ int) bool { return names[name] == nil })

	for name := range names {
		if r.unassigned[name] == 0 {
			r.unassigned[name] = r.begun
		}
	}
}
