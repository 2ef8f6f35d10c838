package worker

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// reportStep tells how long a step took for several events.
func reportStep[T any](s *subscription, name string, start time.Time, err error, all []T, of func(T) (identity.Event, context.Context)) {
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

// eventAndContext returns the event, and the handler's context in its last call of the inbox, or that of the message.
func (d *delivery) eventAndContext() (identity.Event, context.Context) {
	if ctx, ok := d.HandlerContext(); ok {
		return d.Event.Event, ctx
	}

	return d.Event.Event, d.ctx
}
