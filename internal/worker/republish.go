package worker

import (
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/relay"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// republish publishes the stored outputs of a processed event, without calling its handler. It publishes the "kept"
// outputs itself, which are those that the handler gave to a publisher of the inbox. Only the router can publish the
// messages that the handler returned, so the delivery is dispatched afterwards if it has such messages.
func (s *subscription) republish(d *delivery) {
	var (
		outputs wire.Outputs
		done    = make(chan error, 1)
	)

	s.leases.track(d)

	go func() { // the subscription must be able to end while a publisher hangs
		var err error
		outputs, err = s.host.DB.ReadOutputs(d.ctx, d.Event)
		if err == nil && len(outputs.Kept) > 0 {
			kept := relay.Occasion{Event: d.Event, Outputs: outputs, Message: d.Message, Leased: true}
			_, err = s.host.Processor.Relay.Publish(d.ctx, kept)
		}

		done <- err
	}()

	select {
	case <-s.life.working.Done():
		s.leases.forget(d)
	case err := <-done:
		switch {
		case err != nil:
			s.completePublishing(d, judgePublishing(d.claim(), d.MaxAttempts, err), err)
		case len(outputs.Returned) == 0:
			s.completePublishing(d, queue.Done, nil)
		default:
			s.offerOrReturn(d)
		}
	}
}

func (s *subscription) completePublishing(d *delivery, outcome queue.Outcome, err error) {
	d.cancel(errCompleted)
	s.complete(completion{
		Outcome:  outcome,
		delivery: d,
		stage:    attempt.Publishing,
		err:      err,
	})
}
