package worker

import (
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// republish publishes the kept messages of a processed event, without its handler. Only returned messages need the router,
// so the delivery is dispatched afterwards if the event has any.
func (s *subscription) republish(d *delivery) {
	var (
		outputs wire.Outputs
		done    = make(chan error, 1)
	)

	s.leases.track(d)

	go func() { // the subscription must be able to end while a publisher hangs
		var err error
		if outputs, err = s.host.DB.ReadOutputs(d.ctx, d.Event); err == nil {
			err = s.host.Publishers.PublishKept(d.ctx, d.Event.Event, outputs.Kept)
		}

		done <- err
	}()

	select {
	case <-s.life.working.Done():
		s.leases.forget(d)
	case err := <-done:
		switch {
		case err != nil:
			s.completePublishing(d, d.Policy.JudgePublishing(d.claim(), err), err)
		case len(outputs.Returned) == 0:
			s.completePublishing(d, queue.Done, nil)
		default:
			s.offerOrReturn(d)
		}
	}
}

func (s *subscription) completePublishing(d *delivery, outcome queue.Outcome, err error) {
	d.cancel(errCompleted)
	s.complete(completion{Completion: queue.Completion{Outcome: outcome}, delivery: d, stage: attempt.Publishing, err: err})
}
