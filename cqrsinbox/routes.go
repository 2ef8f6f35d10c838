package cqrsinbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/worker"
)

// routes puts the inbox between two of Watermill's processors, because a processor offers no hook around its whole
// handler function:
//
//	router's middlewares → front processor → inbox → back processor → handlers
//
// The caller gets the front processor, which forwards every message undecoded. Each handler or group has a back
// processor with the caller's configuration, registered on a scratch router that never runs.
type routes struct {
	ib        *inbox.Inbox
	marshaler cqrs.CommandEventMarshaler
	opts      []inbox.SubscriberOption

	inside, outside []message.HandlerMiddleware // these run inside and outside the transaction, innermost first

	mu     sync.RWMutex // handlers can be added while the router runs
	byName map[string]route
}

// route is one handler of the router.
type route struct {
	types   []string            // names of the commands or events that it takes
	known   message.HandlerFunc // handles the messages of these types
	unknown message.HandlerFunc // handles all other messages, without a transaction
}

func newRoutes(
	ib *inbox.Inbox, config interface{ Validate() error }, marshaler cqrs.CommandEventMarshaler,
	opts []inbox.SubscriberOption,
) (*routes, error) {
	if ib == nil {
		return nil, errors.New("cqrsinbox: the inbox is nil")
	}

	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("cqrsinbox: invalid config: %w", err)
	}

	return &routes{ib: ib, marshaler: marshaler, opts: opts, byName: make(map[string]route)}, nil
}

// add wraps the handler that a back processor has added to scratch, and returns the subscriber for the front processor.
func (r *routes) add(
	name string, sub message.Subscriber, scratch *message.Router, types ...string,
) (message.Subscriber, error) {
	back := scratch.Handlers()[name]

	sub, wrapped, err := r.ib.WrapHandler(name, sub, applyMiddlewares(r.inside, back), r.opts...)
	if err != nil {
		return nil, err
	}

	if isExcluded(sub) {
		r.addExcluded(name, back, types...)
	} else {
		r.set(name, route{
			types:   types,
			known:   applyMiddlewares(r.outside, wrapped),
			unknown: inbox.RecordErrors(skipIfIgnored(back)),
		})
	}

	return sub, nil
}

// isExcluded reports whether [inbox.WithoutHandlers] names a handler, given the subscriber that Inbox.WrapHandler has
// returned for the handler. WrapHandler leaves the subscriber of such a handler unwrapped.
func isExcluded(sub message.Subscriber) bool { return !worker.IsWrapped(sub) }

// addExcluded adds a handler that [inbox.WithoutHandlers] names.
func (r *routes) addExcluded(name string, back message.HandlerFunc, types ...string) {
	r.set(name, route{types: types, known: back, unknown: back})
}

func (r *routes) set(name string, to route) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.byName[name] = to
}

func applyMiddlewares(middlewares []message.HandlerMiddleware, h message.HandlerFunc) message.HandlerFunc {
	for _, middleware := range middlewares {
		h = middleware(h)
	}

	return h
}

// skipIfIgnored lets the back processor decide whether a message of an unknown type is an error. If the processor
// ignores the message, the inbox is told to skip it.
func skipIfIgnored(back message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if _, err := back(msg); err != nil {
			return nil, err
		}

		return nil, inbox.ErrSkip
	}
}

// forward is the OnHandle of the front processor.
func (r *routes) forward(name string, msg *message.Message) error {
	// The front processor of a group calls OnHandle for each matching handler. The back processor runs all handlers in
	// the first of these calls, so the later calls must do nothing.
	if forwarded, ok := msg.Context().Value(forwardedKey{}).(*atomic.Bool); ok && forwarded.Swap(true) {
		return nil
	}

	r.mu.RLock()
	route := r.byName[name]
	r.mu.RUnlock()

	handle := route.unknown
	if slices.Contains(route.types, r.marshaler.NameFromMessage(msg)) {
		handle = route.known
	}

	_, err := handle(msg)

	return err
}

// forwardedKey is the context key of an *atomic.Bool that says whether forward has run in the current attempt.
type forwardedKey struct{}

// frontMarshaler makes the front processor pass every message to OnHandle.
type frontMarshaler struct {
	cqrs.CommandEventMarshaler
	routes *routes
}

// NameFromMessage returns a type that the handler takes, whatever the message's real type is, so that the front
// processor calls OnHandle. This is the processor's first call in each attempt, so it also resets [forwardedKey].
func (m frontMarshaler) NameFromMessage(msg *message.Message) string {
	msg.SetContext(context.WithValue(msg.Context(), forwardedKey{}, new(atomic.Bool)))

	m.routes.mu.RLock()
	defer m.routes.mu.RUnlock()

	if route, ok := m.routes.byName[message.HandlerNameFromCtx(msg.Context())]; ok {
		return route.types[0]
	}

	return m.CommandEventMarshaler.NameFromMessage(msg) // a middleware has replaced the context
}

// Unmarshal does nothing, because the back processor decodes the message inside the transaction.
func (frontMarshaler) Unmarshal(*message.Message, any) error { return nil }
