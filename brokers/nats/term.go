package nats

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
)

// soleSuffix marks the deliver subjects of subscriptions that follow this file's rules.
const soleSuffix = ".sole"

// A subscription with an ordering key is its consumer's only subscriber, like RabbitMQ's single active consumer. That rests on two
// rules of the server:
//
//  1. It refuses to change a consumer's deliver subject while the subject has a subscriber.
//  2. When the subject changes, it redelivers all unacked messages at once, and before any new message.
//
// So each instance tries to point the consumer at a subject of its own. It never gives a message back, and begins a new term
// when it has missed a delivery.
type term struct {
	mu       sync.Mutex
	next     uint64      // the number of the next delivery
	broken   bool        // a delivery is missing
	due      int         // the redeliveries that the term begins with
	withheld []*nats.Msg // those that have arrived; messages whose AckWait ended earlier come first
}

// admit returns the messages that can be handled now. A nil msg ends the wait for redeliveries.
func (t *term) admit(msg *nats.Msg) (admitted []*nats.Msg) {
	if msg != nil {
		meta, err := msg.Metadata()
		if err != nil { // a heartbeat or flow control
			_ = msg.Respond(nil)

			return nil
		}

		if t.broken = t.broken || meta.Sequence.Consumer != t.next; t.broken {
			return nil
		}

		t.next++

		if t.withheld = append(t.withheld, msg); len(t.withheld) < t.due && meta.NumDelivered > 1 {
			return nil
		}
	}

	admitted, t.withheld, t.due = t.withheld, nil, 0
	slices.SortFunc(admitted, func(a, b *nats.Msg) int { return cmp.Compare(sequenceOf(a), sequenceOf(b)) })

	return admitted
}

func sequenceOf(msg *nats.Msg) uint64 {
	meta, _ := msg.Metadata()

	return meta.Sequence.Stream
}

// pass admits a message, and reports whether the term is intact.
func (c *consumer) pass(t *term, msg *nats.Msg) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if !t.broken {
		for _, admitted := range t.admit(msg) {
			c.receive(admitted)
		}
	}

	return !t.broken
}

func (c *consumer) isSole() bool { return c.durable != nil && c.settings.OrderingKey != nil }

// claim begins a term, unless another instance has the consumer.
func (c *consumer) claim(info *nats.ConsumerInfo) error {
	if info.PushBound {
		return nil
	}

	t, config := &term{next: info.Delivered.Consumer + 1, due: info.NumAckPending}, info.Config
	config.DeliverSubject = c.conn.NewInbox() + soleSuffix

	sub, err := c.conn.QueueSubscribe(config.DeliverSubject, config.DeliverGroup, func(msg *nats.Msg) { c.pass(t, msg) })
	if err != nil {
		return err
	}

	c.sub, c.term = sub, t
	_ = sub.SetPendingLimits(-1, -1)

	if _, err = c.js.UpdateConsumer(info.Stream, &config); errors.Is(err, nats.ErrConsumerNameAlreadyInUse) || isNameInUse(err) {
		return nil // another instance was first
	}

	return err
}

func isNameInUse(err error) bool {
	refusal := new(nats.APIError)

	return errors.As(err, &refusal) && (refusal.ErrorCode == nats.JSErrCodeConsumerNameExists || strings.Contains(refusal.Description, "already in use"))
}

// contend keeps a term, begins one, or ends that of an instance that has fallen silent.
func (w *watcher) contend(stream *nats.StreamInfo, info *nats.ConsumerInfo) error {
	if w.sub.IsValid() && w.sub.Subject == info.Config.DeliverSubject && info.PushBound && w.pass(w.term, nil) {
		return nil
	}

	w.unsubscribe()

	// A living holder reports its messages as in progress, so after the beginning of its term nothing is redelivered.
	before := w.rival
	if w.rival = info; before == nil || before.Config.DeliverSubject != info.Config.DeliverSubject {
		w.rivalSeen = 0
	}

	w.rivalSeen++

	silent := w.rivalSeen > 2 && info.PushBound && strings.HasSuffix(info.Config.DeliverSubject, soleSuffix) &&
		(info.NumRedelivered > before.NumRedelivered || info.Delivered.Stream == before.Delivered.Stream && info.Delivered.Consumer > before.Delivered.Consumer)
	if silent && stream != nil && stream.Config.Retention != nats.InterestPolicy {
		if err := w.js.DeleteConsumer(info.Stream, info.Name); err != nil {
			return fmt.Errorf("replacing a silent instance: %w", err)
		}

		return w.recreate(stream)
	}

	return w.claim(info)
}
