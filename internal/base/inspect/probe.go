package inspect

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// A method value that was taken from an interface has the name of the interface's method, so that name does not show
// the inbox's middleware. Such a middleware can be called with a handler of this file, which only the inbox's middleware
// answers with another handler of this file.

// InboxMiddleware is the [FunctionName] of inbox.Middleware.
const InboxMiddleware = inbox + ".(*Inbox).Middleware-fm"

// Probed returns the handler with the name [InboxMiddleware] for an inbox.Middleware behind an interface. It calls each
// middleware that may be one. Such a call can have effects, so only a handler that would be refused is worth it.
func (h Handler) Probed() Handler {
	h.Middlewares = slices.Clone(h.Middlewares)

	for i, name := range h.Middlewares {
		// The name of a method with a pointer receiver ends in "(*T).Middleware-fm".
		mayBeOfInterface := strings.HasSuffix(name, ".Middleware-fm") && !strings.HasSuffix(name, ").Middleware-fm")
		if mayBeOfInterface && !strings.HasPrefix(name, watermill) && answersProbe(h.functions[i]) {
			h.Middlewares[i] = InboxMiddleware
		}
	}

	return h
}

func answersProbe(m message.HandlerMiddleware) bool {
	defer func() { _ = recover() }() // the router's own call will show the panic

	return isSame(m(probe), answer)
}

// AnswerProbe returns the result of inbox.Middleware if h is the probe, and otherwise nil.
func AnswerProbe(h message.HandlerFunc) message.HandlerFunc {
	if isSame(h, probe) {
		return answer
	}

	return nil
}

func isSame(a, b message.HandlerFunc) bool {
	return reflect.ValueOf(a).Pointer() == reflect.ValueOf(b).Pointer()
}

var errProbe = errors.New("inbox: a middleware has kept the handler with which the plugin probed it")

func probe(*message.Message) ([]*message.Message, error) { return nil, errProbe }

func answer(msg *message.Message) ([]*message.Message, error) { return probe(msg) }
