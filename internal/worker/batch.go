package worker

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

// Limits of one transaction that stores messages. Further messages wait for the next transaction.
const (
	maxBatch      = 512
	maxBatchBytes = 8 << 20
)

// nextBatch waits for a message, and adds the messages that have already arrived. It waits a moment for more if the
// pace predicts a larger batch. It returns nil when no more messages will arrive.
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

	bytes := wire.Size(batch[0])
	over := time.After(p.wait)

	for len(batch) < maxBatch && bytes < maxBatchBytes {
		expectsMore := len(arrivals) > 0 || len(batch) < p.size
		if !expectsMore {
			break
		}

		select {
		case msg, ok := <-arrivals:
			if !ok {
				return batch
			}

			batch = append(batch, msg)
			bytes += wire.Size(msg)
		case <-over:
			p.size = 0 // take only the messages that have arrived
		}
	}

	return batch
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
