package otelinbox

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

// maxID is the length to which ids are cut in attributes.
const maxID = 255

// startSpan starts the span of an operation on a message, below the span in the message's metadata or context.
func (t *Telemetry) startSpan(
	msg *message.Message, operation, topic string, kind trace.SpanKind, more ...attribute.KeyValue,
) (context.Context, trace.Span) {
	id := msg.UUID[:min(len(msg.UUID), maxID)]

	return t.tracer.Start(t.extract(msg.Context(), msg), operation+" "+topic, trace.WithSpanKind(kind),
		trace.WithAttributes(semconv.MessagingMessageID(validUTF8(id)), semconv.MessagingDestinationName(topic),
			semconv.MessagingMessageBodySize(len(msg.Payload)), semconv.MessagingOperationName(operation)),
		trace.WithAttributes(more...))
}

// endSpan ends a span, with the type of an error as attribute.
func endSpan(span trace.Span, err error, opts ...trace.SpanEndOption) {
	if err != nil {
		span.SetStatus(codes.Error, "")
		span.SetAttributes(semconv.ErrorTypeKey.String(fmt.Sprintf("%T", err)))
	}

	span.End(opts...)
}

// extract returns a context with the span from a message's metadata, if there is one.
func (t *Telemetry) extract(ctx context.Context, msg *message.Message) context.Context {
	return t.propagator.Extract(ctx, carrierOf(msg))
}

// inject adds a span to a message's metadata, unless the metadata already has a span.
func (t *Telemetry) inject(ctx context.Context, msg *message.Message) {
	if msg == nil || trace.SpanContextFromContext(t.extract(context.Background(), msg)).IsValid() {
		return
	}

	t.propagator.Inject(ctx, carrierOf(msg))
}

func carrierOf(msg *message.Message) propagation.MapCarrier {
	if msg.Metadata == nil {
		msg.Metadata = make(message.Metadata)
	}

	return propagation.MapCarrier(msg.Metadata)
}
