package worker

import (
	"cmp"
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// reportStep reports the duration of a step that several events have shared.
func reportStep[T any](
	s *subscription, name string, start time.Time, err error, all []T, of func(T) (identity.Event, context.Context),
) {
	if s.host.Processor.Timed == nil {
		return
	}

	step := process.Step{Name: name, Start: start, Took: time.Since(start), Err: err}

	for _, one := range all {
		ev, ctx := of(one)
		step.Events = append(step.Events, ev)
		step.Contexts = append(step.Contexts, context.WithoutCancel(ctx))
	}

	s.host.Processor.Timed(step)
}

// reportHandler reports how long the handler took. If the handler ran under Inbox.Middleware, the middleware reports
// that instead.
func (s *subscription) reportHandler(d *delivery, start time.Time, acked bool) {
	if s.host.Processor.Timed == nil {
		return
	}

	state := d.State()
	if state.UnderMiddleware {
		return
	}

	err := cmp.Or(state.Err, errNacked)
	if acked {
		err = nil
	}

	reportStep(s, process.StepHandler, start, err, []*delivery{d}, (*delivery).eventAndContext)
}

// eventAndContext returns the event, and the context with which the handler last called the inbox. Without such a call,
// it returns the message's context.
func (d *delivery) eventAndContext() (identity.Event, context.Context) {
	return d.Event.Event, cmp.Or(d.HandlerContext(), d.ctx)
}

// HandlerContextRecorder exists for released versions of otelinbox, which call FromContext(ctx).SetHandlerContext.
type HandlerContextRecorder struct{ position *attempt.Position }

// FromContext returns the recorder for a message's context.
func FromContext(ctx context.Context) HandlerContextRecorder {
	return HandlerContextRecorder{attempt.From(ctx)}
}

// SetHandlerContext records the context with which a middleware calls the handler, for the steps that are reported
// later. It does nothing unless an inbox subscriber has dispatched the message.
func (r HandlerContextRecorder) SetHandlerContext(ctx context.Context) {
	if a, ok := r.position.Dispatched(); ok {
		a.SetHandlerContext(ctx)
	}
}
