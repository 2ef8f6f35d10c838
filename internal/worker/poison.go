package worker

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/relay"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// With WithPoisonQueue, copies of dead letters are published to a poison topic. newPoisonCopy builds the copy, and the
// transaction that makes the dead letter saves it. After the commit, queuePoisonCopy passes the copy to the goroutine
// of sendPoisonCopies. If that goroutine does not publish a saved copy, Inbox.Run does so later.

// newPoisonCopy returns the copy of a dead letter for the poison topic, or nil if there is none to save.
func (s *subscription) newPoisonCopy(dead store.Event, msg *message.Message, cause error) *queue.PoisonCopy {
	if s.settings.PoisonPublisher == nil {
		return nil
	}

	outputs := wire.Outputs{Kept: []wire.Publication{{
		Publisher: s.settings.PoisonPublisher.Name(),
		Topic:     s.settings.PoisonTopic,
		Messages:  []*message.Message{s.markPoisoned(dead.Key, msg, cause)},
	}}}
	relay.Stamp(&outputs)

	row := relay.Row(outputs)

	// Skip a copy that is too large for the server, or the dead letter's transaction would fail for ever.
	if s.sizeLimit.bytes > 0 && len(row.Encoded) > s.sizeLimit.bytes {
		err := fmt.Errorf("%d bytes exceed the server's %s", len(row.Encoded), s.sizeLimit.setting)
		advice.OversizePoisonCopy.Log(s.host.Logger, err, dead.LogFields())

		return nil
	}

	event := identity.PoisonCopyOf(dead.Event, dead.Key, time.Now())

	return &queue.PoisonCopy{
		Event:   store.Event{Event: event, Key: identity.KeyOf(event), ShardKey: dead.ShardKey},
		Outputs: row,
	}
}

// newPoisonCopy returns the copy of the message as it was dispatched, or nil if there is none to save.
func (d *delivery) newPoisonCopy(cause error) *queue.PoisonCopy {
	msg := d.original // may be nil without WithPoisonQueue

	isEdited := slices.ContainsFunc(d.row.content.History, func(r wire.Record) bool { return r.Kind == wire.Edited })
	if isEdited && msg != nil {
		msg = msg.Copy()
		store.MarkEdited(msg)
	}

	return d.sub.newPoisonCopy(d.Event, msg, cause)
}

// markPoisoned returns a copy of msg with the metadata that Watermill's PoisonQueue adds.
func (s *subscription) markPoisoned(key identity.Key, msg *message.Message, cause error) *message.Message {
	poisoned := msg.Copy()
	poisoned.Metadata.Set(msgstate.PoisonReasonKey, identity.LastError(cause))
	poisoned.Metadata.Set(msgstate.PoisonTopicKey, s.topic)
	poisoned.Metadata.Set(msgstate.PoisonHandlerKey, s.consumer)
	poisoned.Metadata.Set(msgstate.PoisonSubscriberKey, s.brokerName)

	if identity.IDOf(msg.Metadata, msg.UUID) == "" { // the next inbox needs an id, which must be the same in each copy
		poisoned.UUID = uuid.NewSHA1(uuid.Nil, key[:]).String()
	}

	return poisoned
}

// maxQueuedCopies limits the poison copies that wait for a slow publisher.
const maxQueuedCopies = 256

// maxQueueTime is half the time after which Inbox.Run of any process publishes a saved copy. sendPoisonCopies skips a
// copy that is older than maxQueueTime and leaves it to Run, so that the copy is not published twice.
const maxQueueTime = 15 * time.Second

// queuedCopy names a saved poison copy that waits for the sender. The sender reads the copy from the database, so that
// the queue holds no payloads, and a copy that an operator has erased meanwhile is not published.
type queuedCopy struct {
	event   store.Event
	savedAt time.Time
}

func (c queuedCopy) isOverdue() bool { return time.Since(c.savedAt) > maxQueueTime }

// startPoisonSender starts the goroutine that publishes poison copies. stop waits for the queued copies, but not for a
// publisher that hangs.
func (s *subscription) startPoisonSender() (stop func()) {
	if s.settings.PoisonPublisher == nil {
		return func() {}
	}

	ending := make(chan struct{})
	ended := make(chan struct{})

	go func() {
		defer close(ended)

		s.sendPoisonCopies(ending)
	}()

	return func() {
		close(ending)

		select {
		case <-ended:
		case <-s.life.messages.Done():
		}
	}
}

// queuePoisonCopy passes a copy to the sender, if the copy was saved. c may be nil.
func (s *subscription) queuePoisonCopy(c *queue.PoisonCopy) {
	if c == nil || !c.Saved {
		return
	}

	select {
	case s.poisonCopies <- queuedCopy{event: c.Event, savedAt: time.Now()}:
	default: // the channel is full; Inbox.Run publishes the saved copy later
	}
}

// sendPoisonCopies publishes the copies one at a time, so that a burst of dead letters does not flood the publisher.
// Inbox.Run publishes a copy that has failed, has waited too long or did not fit into the queue.
func (s *subscription) sendPoisonCopies(ending <-chan struct{}) {
	var taken []queuedCopy

	for s.life.messages.Err() == nil {
		if len(taken) == 0 {
			select {
			case c := <-s.poisonCopies:
				taken = append(taken, c)
			case <-ending:
				if len(s.poisonCopies) == 0 {
					return
				}
			}
		}

		// On a full pool, the sender would fall behind if it waited for a connection for each copy.
		readsMany := !s.host.DB.IsSharded() && s.host.DB.Gate.IsFull()
		for readsMany && len(taken) < maxCopiesPerRead && len(s.poisonCopies) > 0 {
			taken = append(taken, <-s.poisonCopies)
		}

		taken = slices.DeleteFunc(taken, queuedCopy.isOverdue)
		done, err := s.readAndPublishCopies(taken)

		switch {
		case err == nil:
			taken = taken[done:]
		case s.life.isEnding():
			return // each further copy would delay the shutdown again
		default:
			advice.ResendFailed.Log(s.host.Logger, err, taken[0].event.LogFields())
			taken = taken[1:]
		}
	}
}

// These limits apply to the copies that the sender reads at once.
const (
	maxCopiesPerRead = 32
	maxBytesPerRead  = 4 << 20
	maxReadAge       = 250 * time.Millisecond // an older read may have missed an erasure
)

// readAndPublishCopies returns how many of the first copies it has finished with, or the database's error.
func (s *subscription) readAndPublishCopies(copies []queuedCopy) (done int, err error) {
	if len(copies) == 0 {
		return 0, nil
	}

	rows, err := s.readPoisonCopies(copies)
	if err != nil {
		return 0, err
	}

	for readAt := time.Now(); done < len(rows) && time.Since(readAt) < maxReadAge; done++ {
		s.publishPoisonCopy(copies[done], rows[done])
	}

	return done, nil
}

// readPoisonCopies returns the encoded outputs of the first copies, which are empty if a copy is no longer saved. It
// waits for the end of an outage, except during a shutdown.
func (s *subscription) readPoisonCopies(copies []queuedCopy) (rows [][]byte, err error) {
	reading, cancel := context.WithCancel(s.life.messages)
	defer cancel()

	// A shutdown waits only briefly for a database that does not answer.
	stop := context.AfterFunc(s.life.receiving, func() { time.AfterFunc(s.host.DB.Timing.ProbeTimeout, cancel) })
	defer stop()

	read := func(ctx context.Context, shard *store.DB) error {
		return shard.Read(ctx, func(tx *store.Tx) error {
			rows = nil // the transaction may be retried

			for size := 0; len(rows) < len(copies) && size < maxBytesPerRead; {
				record, err := shard.Ledger.Record(ctx, tx, copies[len(rows)].event.Key, store.WithOutputs)
				if err != nil {
					return err
				}

				rows = append(rows, record.Outputs)
				size += len(record.Outputs)
			}

			return nil
		})
	}

	err = onShard(s.life.receiving, reading, s.host.DB, []store.ShardKey{copies[0].event.ShardKey}, read)

	return rows, err
}

func (s *subscription) publishPoisonCopy(c queuedCopy, encoded []byte) {
	if len(encoded) == 0 || c.isOverdue() { // the read may have waited for an outage
		return
	}

	outputs, err := wire.DecodeOutputs(encoded)
	if err == nil {
		_, err = s.host.Processor.Relay.Publish(s.life.receiving, relay.Occasion{Event: c.event, Outputs: outputs})
	}

	if err != nil && !s.life.isEnding() {
		advice.ResendFailed.Log(s.host.Logger, err, c.event.LogFields())
	}
}
