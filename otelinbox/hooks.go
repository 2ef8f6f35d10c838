package otelinbox

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Hooks returns the hooks to pass to [inbox.WithHooks]. Repeat that option to add your own hooks.
func (t *Telemetry) Hooks() inbox.Hooks {
	in := t.instruments
	count := func(counter metric.Int64Counter) func(context.Context, inbox.Event) {
		return func(ctx context.Context, ev inbox.Event) { counter.Add(ctx, 1, in.ofConsumer(ev.Consumer)) }
	}
	countErrors := func(counter metric.Int64Counter) func(context.Context, inbox.Event, error) {
		return func(ctx context.Context, ev inbox.Event, _ error) { counter.Add(ctx, 1, in.ofConsumer(ev.Consumer)) }
	}
	rows := func(counter metric.Int64Counter) func(context.Context, int64) {
		return func(ctx context.Context, rows int64) { counter.Add(ctx, rows, metric.WithAttributes(in.name)) }
	}

	return inbox.Hooks{
		Processed: func(ctx context.Context, ev inbox.Event) {
			in.processed.Add(ctx, 1, in.ofConsumer(ev.Consumer))

			if !ev.Time.IsZero() {
				in.lag.Record(ctx, bridge.Lag(ctx, ev.Time).Seconds(), in.ofConsumer(ev.Consumer))
			}
		},
		Duplicate: count(in.duplicates),
		Collision: count(in.collisions),
		Failed: func(ctx context.Context, ev inbox.Event, _ error) {
			in.failures.Add(ctx, 1, in.ofConsumer(ev.Consumer))

			if bridge.IsPostponed(ctx) {
				in.postponed.Add(ctx, 1, in.ofConsumer(ev.Consumer))
			}
		},
		Retried:   countErrors(in.retries),
		Dead:      countErrors(in.dead),
		LeaseLost: count(in.leasesLost),
		Timed: func(s inbox.Step) {
			if len(s.Events) > 0 {
				in.recordStep(s)
				t.traceStep(s)
			}
		},
		Upkept: func(ctx context.Context, duty string, err error) {
			success := attribute.Bool("inbox.success", err == nil)
			in.passes.Add(ctx, 1, metric.WithAttributes(in.name, attribute.String("inbox.duty", duty), success))
		},
		Archived: rows(in.archived),
		Purged:   rows(in.purged),
	}
}

// recordStep measures a step's duration and, except for a handler, the number of events that shared the step.
func (in *instruments) recordStep(s inbox.Step) {
	// The consumer is not an attribute, because each consumer would add up to ten histograms of twenty buckets. The
	// steps' spans name the consumer.
	ctx := s.Contexts[0]
	step := attribute.String("inbox.step", string(s.Name))
	success := attribute.Bool("inbox.success", s.Err == nil)
	in.step.Record(ctx, s.Took.Seconds(), metric.WithAttributes(in.name, step, success))

	if s.Name == inbox.StepHandler {
		in.handler.Record(ctx, s.Took.Seconds(), in.ofConsumer(s.Events[0].Consumer))
	} else {
		in.batch.Record(ctx, int64(len(s.Events)), metric.WithAttributes(in.name, step))
	}
}
