package inbox

import (
	"errors"
	"fmt"
	"runtime"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Pick returns a middleware that chooses an inbox for each message. It is for services with [many databases], for
// example a database for each tenant. fn returns the inbox of the message's database, and the handler runs under that
// inbox's [Inbox.Middleware]. Add Pick in that middleware's place: after PoisonQueue and Retry, and before Timeout.
//
// An event must get the same inbox every time, in every process, because another inbox has no record of the event and
// would handle it again. When a tenant moves to another database, its rows in the inbox's tables must move too.
//
// Call [Inbox.Run] for each inbox in its own goroutine. After the router has stopped, cancel these calls and wait for
// them. With [Inbox.Plugin], each database that does not answer would delay the router's start and end.
//
// If fn is nil, or returns an error or no inbox, the message fails with an error that names its UUID. Inboxes can be
// added and dropped at any time, because Pick keeps no reference to them.
//
// [many databases]: https://github.com/watermill-inbox/inbox/blob/main/docs/tenants.md#many-databases
func Pick(fn func(*message.Message) (*Inbox, error)) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		key := weak.Make(&h) // the inboxes must not keep the handler alive, see pickedMiddleware

		return func(msg *message.Message) ([]*message.Message, error) {
			ib, err := pick(fn, msg)
			if err != nil {
				return nil, fmt.Errorf("inbox: Pick: message %q: %w", identity.Printable(msg.UUID), err)
			}

			defer runtime.KeepAlive(&h) // this function must refer to h, or key would lose the handler

			return ib.pickedMiddleware(key)(msg)
		}
	}
}

func pick(fn func(*message.Message) (*Inbox, error), msg *message.Message) (*Inbox, error) {
	if fn == nil {
		return nil, errors.New("the function is nil")
	}

	ib, err := fn(msg)
	if err == nil && ib == nil {
		err = errors.New("the function returned neither an inbox nor an error")
	}

	return ib, err
}

// pickedMiddleware returns this inbox's middleware around a handler. The caller must keep the handler alive.
//
// The middleware is cached in ib.picked, because all messages of a handler must share its batches. Inboxes and handlers
// can be dropped at any time, so neither may keep the other alive:
//
//   - The cache refers to the handler only weakly. When the handler is collected, a cleanup evicts its entry.
//   - That cleanup refers to the inbox only weakly. When the inbox is collected with its cache, a second cleanup stops
//     the first. Otherwise a handler would accumulate a cleanup for each dropped inbox.
func (ib *Inbox) pickedMiddleware(handler weak.Pointer[message.HandlerFunc]) message.HandlerFunc {
	cached, ok := ib.picked.Load(handler)
	if ok {
		return *cached.(*message.HandlerFunc)
	}

	ib.activity.OnDemand.Store(true) // tells the heartbeat that any message may bring a new consumer

	wrapped := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return (*handler.Value())(msg) })

	cached, ok = ib.picked.LoadOrStore(handler, &wrapped)
	if !ok {
		eviction := runtime.AddCleanup(handler.Value(), func(owner weak.Pointer[Inbox]) {
			if ib := owner.Value(); ib != nil {
				ib.picked.Delete(handler)
			}
		}, weak.Make(ib))

		// Only the cache refers to wrapped, so wrapped is collected together with the inbox.
		runtime.AddCleanup(&wrapped, runtime.Cleanup.Stop, eviction)
	}

	return *cached.(*message.HandlerFunc)
}
