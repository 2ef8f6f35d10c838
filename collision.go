package inbox

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/worker"
)

// WithCollisionDeadLetters keeps a duplicate whose payload differs from the first delivery's as a dead letter, so that an
// event that reuses another event's id is not lost. By default, such a message is reported (see [Hooks].Collision) and skipped.
//
// The dead letter is a separate event without an ordering key. Its id is the shared id followed by "#" and a hash of the
// payload. [Inbox.Requeue] therefore calls the handler for it: discard it if it is the same event after all.
func WithCollisionDeadLetters() SubscriberOption {
	return subscriberOptionFunc(func(s *worker.Settings) error {
		s.KeepCollisions = true

		return nil
	})
}

// collisionLogInterval limits each consumer's warnings, because a producer may change the payload of every duplicate.
const collisionLogInterval = time.Minute

func (ib *Inbox) reportCollision(ctx context.Context, ev Event) {
	now := time.Now()

	last, logged := ib.collisionLogs.LoadOrStore(ev.Consumer, now)
	if !logged || now.Sub(last.(time.Time)) >= collisionLogInterval && ib.collisionLogs.CompareAndSwap(ev.Consumer, last, now) {
		ib.logger.Error("Inbox skipped a duplicate whose payload differs from the first delivery; check that the producer gives each event its own id",
			worker.ErrCollision, fieldsOf(ev))
	}

	ib.callHook(ctx, ib.hooks.Collision, ev)
}
