package inspect

import (
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// A method value that was taken from an interface has the name of the interface's method, so that name does not show
// the inbox's middleware. Such a middleware is called once with a handler that does nothing, and the inbox's middleware
// answers that probe.

// InboxMiddleware is the result of [MiddlewareName] for inbox.Middleware.
const InboxMiddleware = inbox + ".(*Inbox).Middleware-fm"

var (
	probing  sync.Mutex // is held during a probe
	answered atomic.Bool
)

// MiddlewareName is [FunctionName], but also recognises inbox.Middleware behind an interface.
func MiddlewareName(m message.HandlerMiddleware) string {
	name := FunctionName(m)

	// The name of a method with a pointer receiver ends in "(*T).Middleware-fm".
	mayBeOfInterface := strings.HasSuffix(name, ".Middleware-fm") && !strings.HasSuffix(name, ").Middleware-fm")
	if !mayBeOfInterface || strings.HasPrefix(name, watermill) {
		return name
	}

	probing.Lock()
	defer probing.Unlock()

	answered.Store(false)
	probe(m)

	if answered.Load() {
		return InboxMiddleware
	}

	return name
}

//go:noinline
func probe(m message.HandlerMiddleware) {
	defer func() { _ = recover() }() // the router's own call will show the panic

	m(func(*message.Message) ([]*message.Message, error) { return nil, nil })
}

// AnswerProbe reports whether the calling goroutine is in a probe. The caller must then have no effect.
func AnswerProbe() bool {
	var callers [32]uintptr

	entry := reflect.ValueOf(probe).Pointer()

	for _, pc := range callers[:runtime.Callers(2, callers[:])] {
		if function := runtime.FuncForPC(pc); function != nil && function.Entry() == entry {
			answered.Store(true)

			return true
		}
	}

	return false
}
