package nats

import (
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// When a subscription's consumer is gone, watcher.check calls one of three repairs:
//
//	awaitStream   a preset's stream is gone too, so the watcher waits for its restore
//	recreate      no consumer has the name, so the watcher creates the consumer again
//	follow        somebody else has already created a new consumer with the name
//
// Each repair first detaches from the old consumer. The watcher stays detached, and tries again at each check, until
// resubscribe has succeeded.

// awaitStream leaves a deleted stream to the operator: a new stream would take its subjects, and prevent its restore.
func (w *watcher) awaitStream() error {
	err := fmt.Errorf("stream %q was deleted", w.accepted.Stream)

	if w.streamMissingAt.IsZero() {
		w.detach()
		bridge.LogError(w.logger, "nats-stream-gone", err, w.fields)
	}

	w.streamMissingAt = time.Now()

	return err
}

// recreate creates a deleted consumer again with the settings that it had, which may differ from SubscribeOptions. The
// other members notice the new DeliverSubject or creation time. During a [takeover], the deletion is expected, and
// recreate creates the successor instead. stream is nil if it is missing or was not looked up.
func (w *watcher) recreate(stream *nats.StreamInfo) error {
	deleted := fmt.Errorf("consumer %q of stream %q was deleted", w.accepted.Name, w.accepted.Stream)
	first := w.detach()

	if !w.isPreset() {
		if first {
			bridge.LogError(w.logger, "nats-consumer-gone", deleted, w.fields)
		}

		return w.resubscribe(nil) // without a target, bindConsumer creates the consumer again
	}

	if !w.streamMissingAt.IsZero() { // the stream was missing, and is back
		if time.Since(w.streamMissingAt) < restoreGrace {
			return deleted
		}

		stream = nil // start at the oldest message, because even a restored stream may reuse sequences
	}

	floor := w.knownFloor()
	sameStream := stream != nil && !stream.Created.After(w.accepted.Created)

	expected := w.takeover != nil && (sameStream || !isPush(&w.accepted))
	if expected {
		return w.completeTakeover(stream, floor)
	}

	config := resumeConfig(&w.accepted, floor, stream)
	if w.hasGeneratedSubject(&w.accepted) {
		config.DeliverSubject = w.conn.NewInbox()
	}

	info, err := w.addConsumer(w.accepted.Stream, &config)
	if err != nil {
		return fmt.Errorf("%w, and recreating it failed: %w", deleted, err)
	}

	w.audit.reportRecreation(deleted, stream, info)

	return w.resubscribe(info)
}

// follow subscribes to a consumer that another member or an operator has created under the same name.
func (w *watcher) follow(info *nats.ConsumerInfo) error {
	first := w.detach()
	if first && !w.isSuccessor(info) {
		bridge.LogError(w.logger, "nats-consumer-replaced",
			fmt.Errorf("consumer %q of stream %q is new", info.Name, info.Stream),
			w.fields.Add(watermill.LogFields{"former_ack_floor": w.knownFloor()}))
	}

	if err := w.checkConsumer(info); err != nil { // check before subscribing, so that the server sends nothing
		return err
	}

	return w.resubscribe(info)
}

// detach ends the subscription to a consumer that is gone, and marks it as lost, so that acks and nacks of its messages
// are discarded. It returns false if the watcher is already detached.
func (w *watcher) detach() bool {
	if w.detached {
		return false
	}

	w.detached = true
	w.unsubscribe()

	w.mu.Lock()
	defer w.mu.Unlock()

	w.lost[w.sub] = true

	for _, msg := range w.held { // some may be from an earlier subscription
		w.lost[msg.Sub] = true
	}

	clear(w.held)

	return true
}

// resubscribe replaces the subscription. A preset binds it to the given consumer.
func (w *watcher) resubscribe(info *nats.ConsumerInfo) error {
	w.unsubscribe()

	if err := w.subscribe(info); err != nil {
		w.unsubscribe() // the consumer may exist, but was not accepted

		return err
	}

	if w.detached {
		w.detached = false
		w.streamMissingAt = time.Time{}
		w.audit = w.newAudit()
	}

	return nil
}
