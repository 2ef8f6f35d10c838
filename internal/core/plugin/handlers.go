package plugin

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

func (r *router) assign(s *subscription, handler string) {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()

	s.handler = handler
	delete(r.unassigned, handler)
}
