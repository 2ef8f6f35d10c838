package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Limits of one transaction that stores messages. Further messages wait for the next transaction.
const (
	maxBatch      = 512
	maxBatchBytes = 8 << 20
)

// receiver has the messages that arrive from the broker.
type receiver struct {
	arrivals  chan *message.Message
	routed    context.Context // has the values that a router would set
	receiving sync.WaitGroup
	storing   sync.WaitGroup
	failures  atomic.Int64 // consecutive batches that could not be stored
}

// receiveFromBroker opens the number of broker subscriptions that WithIngest sets.
func (s *subscription) receiveFromBroker(broker message.Subscriber) (err error) {
	r := &s.receiver
	r.arrivals = make(chan *message.Message, maxBatch)

	r.routed, err = routed.Context(s.consumer, s.topic)
	if err != nil {
		return err
	}

	for range s.settings.Ingest {
		messages, err := broker.Subscribe(s.life.receiving, s.topic)
		if err != nil {
			s.life.endReceiving(err) // this ends the subscriptions made so far
			s.life.endWorking(err)

			return err
		}

		r.receiving.Go(func() { s.receive(messages) })
	}

	return nil
}

// receive forwards the messages of one broker subscription to the channel of arrivals.
func (s *subscription) receive(messages <-chan *message.Message) {
	for {
		select {
		case msg, ok := <-messages:
			if !ok {
				return
			}

			select {
			case s.receiver.arrivals <- msg:
			case <-s.life.working.Done():
				msg.Nack()

				return
			}
		case <-s.life.working.Done(): // the broker's subscriber has not closed its channel in time
			return
		}
	}
}

// awaitBroker closes the channel of arrivals when the broker has ended all subscriptions.
func (s *subscription) awaitBroker() {
	s.receiver.receiving.Wait()
	close(s.receiver.arrivals)

	// In a clean shutdown, the broker may close just before the subscription does. That is not an error, so wait a
	// moment before ending the subscription with one.
	store.Sleep(s.life.receiving, time.Second)
	s.life.endReceiving(errBrokerEnded)
}

// drainArrivals waits until all messages that have arrived are stored. If the broker does not end its subscriptions in
// time, later messages are nacked.
func (s *subscription) drainArrivals() {
	s.receiver.storing.Wait()

	for len(s.receiver.arrivals) > 0 {
		msg := <-s.receiver.arrivals
		msg.Nack()
	}
}

// pace predicts the size of the next batch. After the acks of a batch, brokers send about as many messages again, but
// that takes a moment. Without waiting for them, small and large batches would alternate.
type pace struct {
	size int
	wait time.Duration // how long to wait for more messages: a small share of the time that storing took
}

// after returns the pace that follows a batch. The predicted size rises at once, but falls by only about an eighth per
// batch.
func (p pace) after(size int, took time.Duration) pace {
	const share, longest = 8, time.Millisecond

	return pace{size: max(size, p.size*7/8), wait: min(took/share, longest)}
}

// nextBatch waits for a message, and adds the messages that have already arrived. It waits a moment for more if the
// pace predicts a larger batch.
func (s *subscription) nextBatch(p pace) (batch []*message.Message) {
	arrivals := s.receiver.arrivals

	select {
	case msg, ok := <-arrivals:
		if !ok {
			return nil
		}

		batch = append(batch, msg)
	case <-s.life.working.Done():
		return nil
	}

	bytes := sizeOf(batch[0])
	over := time.After(p.wait)

	for len(batch) < maxBatch && bytes < maxBatchBytes && (len(arrivals) > 0 || len(batch) < p.size) {
		select {
		case msg, ok := <-arrivals:
			if !ok {
				return batch
			}

			batch = append(batch, msg)
			bytes += sizeOf(msg)
		case <-over:
			p.size = 0 // take only the messages that have arrived
		}
	}

	return batch
}

// sizeOf returns the size of the payload and the metadata.
func sizeOf(msg *message.Message) int {
	size := len(msg.Payload)
	for key, value := range msg.Metadata {
		size += len(key) + len(value)
	}

	return size
}

// keepInBroker waits before the broker gets an answer. It returns false early if the broker or the subscription wants
// the message back.
func (s *subscription) keepInBroker(arrived *message.Message, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-arrived.Context().Done():
	case <-s.life.receiving.Done():
	}

	return false
}
