package inspect

import (
	"slices"
	"strings"
)

// Middleware is a middleware of Watermill that concerns the inbox. Each has its own bit.
type Middleware uint8

// The core does not import the package of these middlewares, which has dependencies. It knows them by their exported
// names, which only a breaking release can change.
const (
	Retry Middleware = 1 << iota
	PoisonQueue
	IgnoreErrors
	Deduplicator
	CircuitBreaker
	Timeout
	InstantAck
	UnknownMiddleware // has the highest bit
)

// MiddlewareFolder ends the path of that package. A stack frame must be identified by its folder, because inlining moves
// a closure into its caller's package.
const MiddlewareFolder = "/message/router/middleware"

// middlewareNames is in lower case, because PoisonQueue's type is unexported. 0 does not concern the inbox.
var middlewareNames = map[string]Middleware{
	"retry": Retry, "poisonqueue": PoisonQueue, "ignoreerrors": IgnoreErrors,
	"deduplicator": Deduplicator, "deduplicatingpublisherdecorator": 0,
	"circuitbreaker": CircuitBreaker, "correlationid": 0, "delayonerror": 0, "duplicator": 0, "instantack": InstantAck,
	"randomfail": 0, "randompanic": 0, "recoverer": 0, "throttle": 0, "timeout": Timeout,
}

// IdentifyMiddleware identifies a function in [MiddlewareFolder]. It reads a name such as
// main.setUp.Retry.Middleware.func1 from its end, because inlining puts the callers first.
func IdentifyMiddleware(function string) Middleware {
	words := strings.FieldsFunc(strings.ToLower(function), func(r rune) bool {
		return strings.ContainsRune(".(*)-", r)
	})

	for _, word := range slices.Backward(words) {
		if m, ok := middlewareNames[word]; ok {
			return m
		}
	}

	return UnknownMiddleware
}

// IsAmong reports whether m is in a list such as [Handler].Middlewares.
func (m Middleware) IsAmong(functions []string) bool {
	return slices.ContainsFunc(functions, func(function string) bool {
		return strings.HasPrefix(function, watermill+MiddlewareFolder+".") && IdentifyMiddleware(function) == m
	})
}
