package combinations_test

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
)

// wiring is how a service uses the inbox. The service and the model both ask it for the features that concern them.
type wiring struct {
	entry    entry
	mode     mode
	features []*feature
}

// entry is the code that begins the transaction.
type entry string

const (
	viaInTx       entry = "InTx"
	viaMiddleware entry = "Middleware"
	viaAddHandler entry = "AddHandler"
)

type mode string

const (
	storeFirst     mode = "store first"
	storeOrdered   mode = "ordered"
	storeOnFailure mode = "store on failure"
	holdKeys       mode = "hold keys" // store on failure, with an ordering key

	// ordinary stores nothing, and has no poison queue, Retry or Timeout. It needs viaMiddleware and the plugin.
	ordinary mode = "ordinary"
)

// isDirect reports whether messages reach the handler without being stored first.
func (m mode) isDirect() bool { return m == storeOnFailure || m == holdKeys }

func (m mode) isOrdered() bool { return m == storeOrdered || m == holdKeys }

func wire(e entry, m mode, features ...*feature) wiring { return wiring{e, m, features} }

func (w wiring) has(f *feature) bool { return slices.Contains(w.features, f) }

// wrapsHandler reports whether the whole handler runs in the transaction.
func (w wiring) wrapsHandler() bool { return w.entry != viaInTx }

func (w wiring) String() string {
	names := []string{string(w.entry), string(w.mode)}
	for _, f := range w.features {
		names = append(names, f.name)
	}

	return strings.Join(names, ",")
}

// randomWiring has each feature that fits with a probability of one third.
func randomWiring(random *rand.Rand) wiring {
	w := wire([]entry{viaInTx, viaMiddleware, viaAddHandler}[random.IntN(3)], []mode{storeOnFailure, storeOrdered, storeFirst, holdKeys}[random.IntN(4)])
	if w.mode == storeFirst && w.entry == viaAddHandler {
		w.mode = storeOnFailure
	}

	for _, f := range allFeatures {
		if random.IntN(3) == 0 && (f.fits == nil || f.fits(w)) {
			w.features = append(w.features, f)
		}
	}

	return w
}

// feature is an optional part of a service. All fields but the name are optional.
type feature struct {
	name string
	fits func(w wiring) bool // sees the features that come earlier in allFeatures

	option           inbox.Option
	subscriberOption inbox.SubscriberOption
	middleware       message.HandlerMiddleware // of the router, outside the inbox
	decorator        message.SubscriberDecorator
	warning          string // the name of the warning that the feature must cause
}

var allFeatures = []*feature{
	batching, batchHandler, failingInTx, oneConnection, strictOrder, keyedBroker, timeout, keptCollisions, outputs,
	publishing, broadcast, renamed, sharedFormerID, audit, boundSession, copiedMessage, deadline, lateEventID, decorated,
	breaker, idlePoisonQueue, skippedMiddlewares,
	repository, silenced, heartbeat, plugin, poisonTopic, droppedContext, emptyTopic, ownAck, skippedCollisions,
	bareMessages, ackedDrops, onlyCopy, recalled, refusals,
}

func isAddHandler(w wiring) bool { return w.entry == viaAddHandler }

// Options of the inbox, and traits of the handler and the broker.
var (
	batching = &feature{name: "batching", option: inbox.WithBatching(8)}
	// batchHandler writes with Batch instead of InTx.
	batchHandler = &feature{name: "Batch"}
	// repository writes in a transaction of Inbox.DB instead of InTx.
	repository = &feature{name: "repository", fits: func(w wiring) bool { return w.wrapsHandler() && !w.has(batchHandler) && !w.has(boundSession) }}
	// failingInTx lets the handler call Batch in an InTx that fails, and continue.
	failingInTx = &feature{name: "failing InTx", fits: wiring.wrapsHandler}
	// oneConnection makes events share transactions.
	oneConnection = &feature{name: "one connection", fits: func(w wiring) bool { return w.has(batching) }}
	strictOrder   = &feature{
		name: "strict order", subscriberOption: inbox.WithStrictOrder(),
		fits: func(w wiring) bool { return w.mode.isOrdered() },
	}
	// keyedBroker has several messages of an ordering key in flight, as the presets do. It replaces WithOrderingKey.
	keyedBroker = &feature{name: "keyed broker", fits: func(w wiring) bool { return w.mode.isDirect() }}
	// timeout is WithHandlerTimeout, and lets handlers hang.
	timeout        = &feature{name: "timeout"}
	keptCollisions = &feature{name: "kept collisions", subscriberOption: inbox.WithCollisionDeadLetters()}
	// skippedCollisions gives way to keptCollisions.
	skippedCollisions = &feature{name: "skipped collisions", option: inbox.WithoutCollisionDeadLetters()}
	// outputs makes the handler return a message.
	outputs = &feature{name: "outputs", fits: wiring.wrapsHandler}
	// emptyTopic leaves the topic of the returned messages to the publisher. The model ignores this feature.
	emptyTopic = &feature{name: "empty publish topic", fits: func(w wiring) bool { return w.has(outputs) }}
	// publishing makes the handler send a message through Inbox.Publisher with each write.
	publishing = &feature{name: "Publisher"}
	// poisonTopic publishes each dead letter to a handler behind another inbox.
	poisonTopic = &feature{name: "WithPoisonQueue"}
	// broadcast adds an excluded handler to the router, which must get every copy.
	broadcast = &feature{name: "WithoutHandlers", option: inbox.WithoutHandlers(broadcastHandler)}
	// silenced drops all warnings that a history can cause. The model ignores this feature, so it must change no result.
	silenced = &feature{name: "WithoutWarnings", option: inbox.WithoutWarnings("id-collision", "timeout-outside", audit.warning, lateEventID.warning)}
	// heartbeat calls Inbox.Run, and lets an operator mark the consumer and ask for its health at each restart. Marks must change no event.
	heartbeat = &feature{name: "heartbeat"}
	// droppedContext writes and publishes without the context. The model ignores this feature, so it must change no result.
	droppedContext = &feature{name: "WithAutoJoin", option: inbox.WithAutoJoin(), fits: func(w wiring) bool { return !w.has(boundSession) }}
	// ownAck makes the handler ack first. The model ignores this feature. Without a subscriber of the inbox, a failure
	// before the write would be a drop on purpose, so that handler does not ack.
	ownAck = &feature{name: "own ack", fits: func(w wiring) bool {
		return (w.wrapsHandler() || w.has(plugin)) && (w.mode != ordinary || !w.has(batchHandler))
	}}
	// bareMessages publishes without the context, always after a write. The model ignores this feature.
	bareMessages = &feature{name: "message.NewMessage", warning: "publish-without-context", fits: func(w wiring) bool {
		return w.has(publishing) && !w.has(batchHandler) && !w.has(droppedContext) && !w.has(silenced)
	}}
	// ackedDrops also acks a failure before the write, which follows an UPDATE of no row.
	ackedDrops = &feature{name: "acked drops", fits: func(w wiring) bool { return w.mode == ordinary && w.has(ownAck) }}
	// onlyCopy gives the broker the name of a GoChannel. Without an outage or a stop, only a failed publishing shows that.
	onlyCopy = &feature{name: "only copy", fits: func(w wiring) bool { return w.mode == ordinary }}
	// refusals lets the handler write without the context. No upkeep runs, so each letter stays until an erasure.
	refusals = &feature{name: "refusals", warning: "write-without-context", fits: func(w wiring) bool {
		return w.mode == ordinary && !w.has(plugin) && !w.has(heartbeat) && !w.has(droppedContext) && !w.has(ownAck) && !w.has(skippedCollisions)
	}}
	// recalled begins with the lesson of an earlier process. The model ignores this feature, so it must change no result.
	recalled = &feature{name: "recalled lesson"}
	// plugin adds Inbox.Plugin, through which all messages and restarts pass. The model ignores this feature.
	plugin = &feature{name: "Plugin"}
)

// Changes of identity. A process of the old version handles some events first.
var (
	// renamed splits the old handler into the service's handler and a sibling.
	renamed = &feature{
		name: "split handler",
		option: inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Consumer = formerConsumer

			return ev, true
		}),
	}
	// sharedFormerID replaces an id that all events of a customer had in common.
	sharedFormerID = &feature{
		name: "shared former id",
		fits: func(w wiring) bool { return !w.has(renamed) },
		option: inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.ID = customerOf(msg)

			return ev, true
		}),
	}
)

type (
	sessionKey struct{} // the context to which boundSession has bound the handler's statements
	traceKey   struct{}
)

// The user's middlewares and decorators. They may cause a warning, but must not change any result.
var (
	// audit tries to write a row of its own, and continues if InTx refuses that.
	audit = &feature{name: "audit", fits: isAddHandler, warning: "intx-outside-handler", middleware: before(func(msg *message.Message) {
		_ = inbox.InTx(msg.Context(), func(*sql.Tx) error { return nil })
	})}
	// boundSession keeps its context for the handler's statements, as GORM's WithContext does.
	boundSession = &feature{name: "bound session", fits: isAddHandler, middleware: before(func(msg *message.Message) {
		msg.SetContext(context.WithValue(msg.Context(), sessionKey{}, msg.Context()))
	})}
	copiedMessage = &feature{name: "copied message", middleware: func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return h(msg.CopyWithContext()) }
	}}
	// breaker never opens, so every failure must count as usual.
	breaker = &feature{
		name:       "circuit breaker",
		middleware: middleware.NewCircuitBreaker(gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool { return false }}).Middleware,
	}
	// idlePoisonQueue has a filter that leaves every failure to the inbox.
	idlePoisonQueue = &feature{name: "filtered poison queue", middleware: func(h message.HandlerFunc) message.HandlerFunc {
		queue, _ := middleware.PoisonQueueWithFilter(nil, "poison", func(error) bool { return false }) // fails only without a topic

		return queue(h)
	}}
	// skippedMiddlewares would lose each failed event if a wrapper let its middleware run.
	skippedMiddlewares = &feature{name: "FailuresOnly and PlainOnly", middleware: func(h message.HandlerFunc) message.HandlerFunc {
		return inbox.FailuresOnly(dropFailures)(inbox.PlainOnly(dropFailures)(h))
	}}
	deadline = &feature{name: "deadline", middleware: middleware.Timeout(time.Hour)}
	// lateEventID sets an id after the subscriber has identified the event. A copy with another id would be another event.
	lateEventID = &feature{
		name: "late event id", warning: "changed-identity",
		fits:       func(w wiring) bool { return isAddHandler(w) && !w.has(copiedMessage) },
		middleware: before(func(msg *message.Message) { msg.Metadata.Set("event_id", "late "+msg.UUID) }),
	}
	decorated = &feature{name: "decorated", decorator: message.MessageTransformSubscriberDecorator(func(msg *message.Message) {
		msg.SetContext(context.WithValue(msg.Context(), traceKey{}, msg.UUID))
	})}
)

// before returns a middleware that calls fn before the handler.
func before(fn func(msg *message.Message)) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			fn(msg)

			return h(msg)
		}
	}
}

func dropFailures(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, _ := h(msg)

		return outputs, nil
	}
}
