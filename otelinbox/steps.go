package otelinbox

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/watermill-inbox/inbox"
)

// traceStep records a step of processing, such as the claim or the commit, as a span below the span of its event. A
// step that several events share becomes a new trace, with links to the spans of these events.
func (t *Telemetry) traceStep(s inbox.Step) {
	opts := []trace.SpanStartOption{
		trace.WithTimestamp(s.Start),
		trace.WithSpanKind(trace.SpanKindInternal),
		trace.WithAttributes(stepAttributes(s)...),
	}
	ctx := s.Contexts[0]

	if len(s.Events) > 1 {
		ctx = context.Background()
		opts = append(opts, trace.WithNewRoot(), trace.WithLinks(linksTo(s.Contexts)...))
	}

	_, span := t.tracer.Start(ctx, string(s.Name), opts...)
	err := s.Err

	if errors.Is(err, inbox.ErrSkip) { // skipping an event is not a failure
		err = nil
	}

	endSpan(span, err, trace.WithTimestamp(s.Start.Add(s.Took)))
}

func stepAttributes(s inbox.Step) []attribute.KeyValue {
	attributes := []attribute.KeyValue{
		semconv.MessagingOperationName(string(s.Name)), semconv.MessagingBatchMessageCount(len(s.Events)),
		semconv.MessagingConsumerGroupName(validUTF8(s.Events[0].Consumer)),
	}

	if topic := message.SubscribeTopicFromCtx(s.Contexts[0]); topic != "" {
		attributes = append(attributes, semconv.MessagingDestinationName(topic))
	}

	switch s.Name {
	case inbox.StepStore:
		attributes = append(attributes, semconv.MessagingOperationTypeReceive)
	case inbox.StepHandler:
		attributes = append(attributes, semconv.MessagingOperationTypeProcess)
	case inbox.StepComplete:
		attributes = append(attributes, semconv.MessagingOperationTypeSettle)
	case inbox.StepClaim, inbox.StepCommit: // the conventions have no operation type for these steps
	}

	return attributes
}

// maxLinks is how many links OpenTelemetry's SDK keeps by default.
const maxLinks = 128

func linksTo(contexts []context.Context) (links []trace.Link) {
	for _, ctx := range contexts {
		if span := trace.SpanContextFromContext(ctx); span.IsValid() && len(links) < maxLinks {
			links = append(links, trace.Link{SpanContext: span})
		}
	}

	return links
}
