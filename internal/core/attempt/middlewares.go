package attempt

// Middlewares is a set of middlewares that were seen on a handler's stack.
type Middlewares uint32

// The middlewares that matter to a subscriber.
const (
	Breaker      Middlewares = 1 << iota // Watermill's CircuitBreaker, in front of the inbox
	PoisonQueue                          // in front of the inbox
	Foreign                              // other code in front of the inbox, which may fail without calling the handler
	InnerBreaker                         // a circuit breaker whose errors the inbox sees
	Inspected                            // the handler's stack has been seen
)

// Has reports whether the set contains any of the other middlewares.
func (m Middlewares) Has(other Middlewares) bool { return m&other != 0 }
