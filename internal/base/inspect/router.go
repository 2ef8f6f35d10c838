package inspect

import (
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Handler describes a handler of a router, as the user has added it.
type Handler struct {
	Name, Topic string
	Subscriber  message.Subscriber
	Publisher   message.Publisher
	Middlewares []string // their results of [FunctionName], the outermost first

	functions []message.HandlerMiddleware // in the same order
}

// OnStart calls check with a router's handlers, and returns its error. It also arranges that the router calls check
// before it starts further handlers, of which none starts if check fails. Only a plugin of the router may call OnStart.
func OnStart(r *message.Router, check func([]Handler) error) error {
	w := &watcher{router: reflect.ValueOf(r), check: check}

	// A decorator of publishers is the router's first step for a handler, so no other decorator hides the handler's
	// clients yet. The router holds the lock of its handlers meanwhile, which also guards w.
	r.AddPublisherDecorators(func(pub message.Publisher) (message.Publisher, error) { return pub, w.beforeHandler() })

	// A plugin runs without that lock, and another goroutine may be adding a handler.
	if lock := lockOf(w.router, "handlersLock"); lock != nil {
		lock.Lock()
		defer lock.Unlock()
	}

	return w.checkNew()
}

// lockOf returns a lock of a router, or nil if the router has no such field.
func lockOf(router reflect.Value, name string) *sync.RWMutex {
	return valueOf[*sync.RWMutex](rawField(router, name))
}

// AddMiddleware is Router.AddMiddleware for a router whose handlers may be starting, or getting middlewares of their own.
// Watermill takes the lock of its list for those steps, but not in that method.
func AddMiddleware(r *message.Router, m message.HandlerMiddleware) {
	if lock := lockOf(reflect.ValueOf(r), "middlewaresLock"); lock != nil && !addsUnderLock() {
		lock.Lock()
		defer lock.Unlock()
	}

	r.AddMiddleware(m)
}

// addsUnderLock reports whether the linked version's Router.AddMiddleware takes that lock by itself. It calls the method
// of a scratch router while it holds the lock for reading. The call then either returns, or waits and so keeps further
// readers out.
var addsUnderLock = sync.OnceValue(func() bool {
	scratch := message.NewDefaultRouter(nil)
	lock := lockOf(reflect.ValueOf(scratch), "middlewaresLock")

	lock.RLock()
	defer lock.RUnlock()

	var hasReturned atomic.Bool

	go func() {
		scratch.AddMiddleware()
		hasReturned.Store(true)
	}()

	for !hasReturned.Load() {
		if !lock.TryRLock() {
			return true
		}

		lock.RUnlock()
		runtime.Gosched()
	}

	return false
})

type watcher struct {
	router reflect.Value
	check  func([]Handler) error
	passed map[string]reflect.Value // the handlers of the last successful check, by name
	// unstarted counts the handlers that have passed, and that the router has not begun to start.
	unstarted int

	middlewares []middleware // the router's list only grows
}

// beforeHandler is called for each handler that starts. It reads all handlers only if some may be new.
func (w *watcher) beforeHandler() error {
	handlers := field(w.router, "handlers")

	if w.unstarted == 0 || handlers.Len() != len(w.passed) {
		if err := w.checkNew(); err != nil {
			return err
		}
	}

	w.unstarted = max(0, w.unstarted-1)

	return nil
}

func (w *watcher) checkNew() error {
	current := handlersOf(w.router)

	var added []string

	for name, handler := range current {
		if !handler.Equal(w.passed[name]) {
			added = append(added, name)
		}
	}

	if len(added) == 0 {
		w.passed = current

		return nil
	}

	slices.Sort(added)

	for _, m := range middlewaresOf(w.router, len(w.middlewares)) {
		m.name = FunctionName(m.function)
		w.middlewares = append(w.middlewares, m)
	}

	if err := w.check(describe(added, current, w.middlewares)); err != nil {
		return err
	}

	w.passed = current
	w.unstarted += len(added)

	return nil
}

// CountPlugins returns how many plugins of a router have a function name. A plugin of the router may call it.
func CountPlugins(r *message.Router, name string) (count int) {
	plugins := field(reflect.ValueOf(r), "plugins")
	if plugins.Kind() != reflect.Slice {
		return 0
	}

	for _, plugin := range plugins.Seq2() {
		if functionName(plugin) == name {
			count++
		}
	}

	return count
}

// handlersOf returns the pointers to a router's handlers, by name.
func handlersOf(router reflect.Value) map[string]reflect.Value {
	handlers := field(router, "handlers")
	if handlers.Kind() != reflect.Map || handlers.Type().Elem().Kind() != reflect.Pointer {
		return nil
	}

	found := make(map[string]reflect.Value, handlers.Len())
	for name, handler := range handlers.Seq2() {
		found[name.String()] = handler
	}

	return found
}

// middleware is an entry in a router's list.
type middleware struct {
	function message.HandlerMiddleware
	name     string
	handler  string // "" if the middleware applies to all handlers
}

// middlewaresOf returns the entries of a router's list from an index on, without their names.
func middlewaresOf(router reflect.Value, from int) (found []middleware) {
	lock := lockOf(router, "middlewaresLock")
	if lock == nil {
		return nil
	}

	lock.RLock()
	defer lock.RUnlock()

	entries := field(router, "middlewares")
	if entries.Kind() != reflect.Slice {
		return nil
	}

	for i := from; i < entries.Len(); i++ {
		found = append(found, middleware{
			function: valueOf[message.HandlerMiddleware](rawField(entries.Index(i), "Handler")),
			handler:  valueOf[string](rawField(entries.Index(i), "HandlerName")),
		})
	}

	return found
}

func describe(names []string, handlers map[string]reflect.Value, middlewares []middleware) []Handler {
	described := make([]Handler, len(names))
	byName := make(map[string]*Handler, len(names))

	for i, name := range names {
		h := &described[i]
		h.Name = name
		h.Topic = valueOf[string](rawField(handlers[name], "subscribeTopic"))
		h.Subscriber = valueOf[message.Subscriber](rawField(handlers[name], "subscriber"))
		h.Publisher = valueOf[message.Publisher](rawField(handlers[name], "publisher"))
		byName[name] = h
	}

	for _, m := range middlewares {
		if m.handler == "" {
			for _, h := range byName {
				h.add(m)
			}
		} else if h := byName[m.handler]; h != nil {
			h.add(m)
		}
	}

	return described
}

func (h *Handler) add(m middleware) {
	h.Middlewares = append(h.Middlewares, m.name)
	h.functions = append(h.functions, m.function)
}
