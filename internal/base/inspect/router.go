package inspect

import (
	"reflect"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Handler describes a handler of a router, as the user has added it.
type Handler struct {
	Name        string
	Subscriber  message.Subscriber
	Publisher   message.Publisher
	Middlewares []string // their results of [FunctionName], the outermost first
}

// OnStart arranges that the router calls check before it starts new handlers, in Run and in RunHandlers. If check
// fails, none of them starts. A plugin of the router may call OnStart.
func OnStart(r *message.Router, check func([]Handler) error) {
	router := reflect.ValueOf(r)

	var passed map[string]reflect.Value // the handlers of the last successful check, by name

	// A decorator of publishers is the router's first step for a handler, so no other decorator hides the handler's
	// clients yet. The router holds the lock of its handlers meanwhile, which also guards passed.
	r.AddPublisherDecorators(func(pub message.Publisher) (message.Publisher, error) {
		current := handlersOf(router)

		var added []string

		for name, handler := range current {
			if !handler.Equal(passed[name]) {
				added = append(added, name)
			}
		}

		if len(added) == 0 {
			return pub, nil
		}

		slices.Sort(added)

		if err := check(describe(added, current, middlewaresOf(router))); err != nil {
			return nil, err
		}

		passed = current

		return pub, nil
	})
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
	function string
	handler  string // "" if the middleware applies to all handlers
}

func middlewaresOf(router reflect.Value) (found []middleware) {
	lock := valueOf[*sync.RWMutex](rawField(router, "middlewaresLock"))
	if lock == nil {
		return nil
	}

	lock.RLock()
	defer lock.RUnlock()

	entries := field(router, "middlewares")
	if entries.Kind() != reflect.Slice {
		return nil
	}

	for _, entry := range entries.Seq2() {
		if handler := field(entry, "HandlerName"); handler.Kind() == reflect.String {
			found = append(found, middleware{functionName(field(entry, "Handler")), handler.String()})
		}
	}

	return found
}

func describe(names []string, handlers map[string]reflect.Value, middlewares []middleware) []Handler {
	described := make([]Handler, len(names))

	for i, name := range names {
		h := &described[i]
		h.Name = name
		h.Subscriber = valueOf[message.Subscriber](rawField(handlers[name], "subscriber"))
		h.Publisher = valueOf[message.Publisher](rawField(handlers[name], "publisher"))

		for _, m := range middlewares {
			if m.handler == "" || m.handler == name {
				h.Middlewares = append(h.Middlewares, m.function)
			}
		}
	}

	return described
}
