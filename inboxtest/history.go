package inboxtest

import (
	"context"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// history has the messages that the deliveries of one event have published. The inbox does not publish them again for
// a duplicate, but [Deliver] still returns them.
//
// Each delivery begins with an empty history in its context, see [trail]. Then:
//
//  1. If the handler runs, startHistory makes that history the event's history. If the event is a duplicate,
//     continueHistory replaces it with the history that the event already has.
//  2. add notes each message that Inbox.Publisher gives to a broker after the commit.
//  3. endDelivery adds the messages that the handler has returned, and returns the result for Deliver.
type history struct {
	mu       sync.Mutex
	recent   []*message.Message // given to a broker by Inbox.Publisher since the latest delivery ended
	kept     []*message.Message // given to a broker by Inbox.Publisher before that, without repetitions
	returned []*message.Message // returned to the router by the latest delivery that returned any
}

// startHistory gives an event a new history whenever its handler runs, because the inbox may have forgotten the event.
func (e *Env) startHistory(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tr := msg.Context().Value(trailKey{}).(*trail)
		tr.ranHandler = true

		if ev, ok := inbox.EventFromContext(msg.Context()); ok {
			e.histories.Store(inbox.KeyOf(ev), tr.history)
		}

		return h(msg)
	}
}

// continueHistory is the hook for duplicates. It attaches the delivery to its event's earlier history. A duplicate that
// is reported after the handler has started belongs to a nested event, and is ignored.
func (e *Env) continueHistory(ctx context.Context, ev inbox.Event) {
	if tr, ok := ctx.Value(trailKey{}).(*trail); ok && !tr.ranHandler {
		h, _ := e.histories.LoadOrStore(inbox.KeyOf(ev), tr.history)
		tr.history = h.(*history)
	}
}

func (h *history) add(msg *message.Message) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.recent = append(h.recent, msg)
}

// endDelivery records the middleware's result. It returns all messages of the event, or, after an error, the messages
// that the failed delivery has given to a broker.
func (h *history) endDelivery(returned []*message.Message, err error) []*message.Message {
	h.mu.Lock()
	defer h.mu.Unlock()

	recent := h.recent
	earlier := uuidsOf(h.kept)
	h.recent = nil

	for _, msg := range recent {
		if i := slices.Index(earlier, msg.UUID); i >= 0 {
			// msg repeats an earlier message. Match each earlier message only once, because a handler may publish the
			// same UUID to several topics.
			earlier = slices.Delete(earlier, i, i+1)
		} else {
			h.kept = append(h.kept, msg)
		}
	}

	if err != nil {
		return recent
	}

	if len(returned) > 0 {
		h.returned = returned
	}

	return slices.Concat(h.kept, h.returned)
}
