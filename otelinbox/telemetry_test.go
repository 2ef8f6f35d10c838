package otelinbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/otelinbox"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("database/sql.(*DB).connectionOpener"))
}

const secret = "secret payload"

// service is an inbox whose spans and numbers are kept.
type service struct {
	*otelinbox.Telemetry
	ib     *inbox.Inbox
	db     *sql.DB
	spans  *tracetest.InMemoryExporter
	tracer trace.Tracer
	reader *metric.ManualReader
}

func newService(t *testing.T, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{spans: tracetest.NewInMemoryExporter(), reader: metric.NewManualReader()}
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSyncer(s.spans))
	meters := metric.NewMeterProvider(metric.WithReader(s.reader))
	s.tracer = tracers.Tracer("test")

	var err error

	s.Telemetry, err = otelinbox.New(otelinbox.WithTracerProvider(tracers), otelinbox.WithMeterProvider(meters))
	requireOK(t, err)

	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "inbox.db")+"?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)&_txlock=immediate")
	requireOK(t, err)
	t.Cleanup(func() { requireOK(t, db.Close()) })

	s.db = db

	s.ib, err = inbox.New(db, inbox.SQLite, append(opts, inbox.WithHooks(s.Hooks()))...)
	requireOK(t, err)
	requireOK(t, s.ib.Migrate(t.Context()))

	return s
}

// wait returns the spans once there is one of that name, so many times.
func (s *service) wait(t *testing.T, name string, times int) tracetest.SpanStubs {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		spans := s.spans.GetSpans()
		if len(named(spans, name)) >= times {
			return spans
		}

		if time.Now().After(deadline) {
			t.Fatalf("there are no %d spans %q in\n%s", times, name, describe(spans))
		}
	}
}

func named(spans tracetest.SpanStubs, name string) (found tracetest.SpanStubs) {
	for _, s := range spans {
		if s.Name == name {
			found = append(found, s)
		}
	}

	return found
}

func describe(spans tracetest.SpanStubs) string {
	var b strings.Builder
	for _, s := range spans {
		fmt.Fprintf(&b, "%s (%s) below %s in %s, %d links\n", s.Name, s.SpanContext.SpanID(), s.Parent.SpanID(), s.SpanContext.TraceID(), len(s.Links))
	}

	return b.String()
}

// requireBelow fails unless each span of one name is the child of one of the other.
func requireBelow(t *testing.T, spans tracetest.SpanStubs, child, parent string) {
	t.Helper()

	children := named(spans, child)
	if len(children) == 0 {
		t.Errorf("there is no span %q in\n%s", child, describe(spans))
	}

	for _, c := range children {
		if !slices.ContainsFunc(named(spans, parent), func(p tracetest.SpanStub) bool { return p.SpanContext.SpanID() == c.Parent.SpanID() }) {
			t.Errorf("%s is not below %s in\n%s", child, parent, describe(spans))
		}
	}
}

// run has a router handle what the channel delivers, until the test ends.
func (s *service) run(t *testing.T, topic string, sub message.Subscriber, middleware []message.HandlerMiddleware, h message.NoPublishHandlerFunc) {
	t.Helper()

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: time.Minute}, watermill.NopLogger{})
	requireOK(t, err)
	router.AddMiddleware(middleware...)
	router.AddConsumerHandler("billing", topic, sub, h)

	ended := make(chan error, 1)

	go func() { ended <- router.Run(context.Background()) }()

	<-router.Running()
	t.Cleanup(func() {
		requireOK(t, router.Close())
		requireOK(t, <-ended)
	})
}

func newChannel(t *testing.T) *gochannel.GoChannel {
	t.Helper()

	channel := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { requireOK(t, channel.Close()) })

	return channel
}

func newMessage(id string) *message.Message {
	msg := message.NewMessage(id, []byte(secret))
	msg.Metadata["note"] = secret

	return msg
}

func requireOK(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

func TestSameTransactionIsInTheTraceOfItsProducer(t *testing.T) {
	t.Parallel()

	s := newService(t)
	channel := newChannel(t)
	s.run(t, "orders", channel, []message.HandlerMiddleware{s.Middleware, s.ib.Middleware}, func(msg *message.Message) error {
		_, span := s.tracer.Start(msg.Context(), "what the handler does")
		span.End()

		return nil
	})

	ctx, checkout := s.tracer.Start(t.Context(), "checkout")
	msg := newMessage("e1")
	msg.SetContext(ctx)
	requireOK(t, s.Publisher(channel).Publish("orders", msg))
	checkout.End()

	spans := s.wait(t, "process orders", 1)
	requireBelow(t, spans, "send orders", "checkout")
	requireBelow(t, spans, "process orders", "send orders")

	for _, step := range []string{"claim", "handler", "commit", "what the handler does"} {
		requireBelow(t, spans, step, "process orders")
	}

	process := named(spans, "process orders")[0]
	for _, want := range []attribute.KeyValue{
		attribute.String("messaging.operation.type", "process"), attribute.String("messaging.destination.name", "orders"),
		attribute.String("messaging.consumer.group.name", "billing"), attribute.String("messaging.message.id", "e1"),
	} {
		if !slices.Contains(process.Attributes, want) {
			t.Errorf("no %v in %v", want, process.Attributes)
		}
	}

	if process.SpanKind != trace.SpanKindConsumer {
		t.Errorf("it is of kind %s", process.SpanKind)
	}

	s.requireNoSecret(t)
}

func TestStoreThenProcessKeepsTheTraceOverStoreAndRetry(t *testing.T) {
	t.Parallel()

	s := newService(t)
	channel := newChannel(t)
	sub, err := s.ib.Subscriber("billing", s.Subscriber(channel), inbox.WithBackoff(time.Millisecond, time.Millisecond))
	requireOK(t, err)

	var attempts sync.Map

	s.run(t, "orders", sub, []message.HandlerMiddleware{s.Middleware}, func(msg *message.Message) error {
		if _, again := attempts.LoadOrStore(msg.UUID, true); !again {
			return errors.New(secret)
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return nil })
	})

	requireOK(t, s.Publisher(channel).Publish("orders", newMessage("e1")))

	spans := s.wait(t, "process orders", 2)
	requireBelow(t, spans, "receive orders", "send orders")
	requireBelow(t, spans, "store", "receive orders")
	requireBelow(t, spans, "process orders", "send orders")
	requireBelow(t, spans, "commit", "process orders")
	requireBelow(t, spans, "handler", "process orders") // also of the first attempt, which did not call the inbox

	attemptsSeen := named(spans, "process orders")
	if len(attemptsSeen) != 2 || attemptsSeen[0].Status.Code != codes.Error || attemptsSeen[1].Status.Code == codes.Error {
		t.Errorf("attempts: %v", attemptsSeen)
	}

	s.requireNoSecret(t)
}

func TestABatchIsLinkedToItsMessages(t *testing.T) {
	t.Parallel()

	const events = 20

	s := newService(t, inbox.WithBatching(100), inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	gate := make(chan struct{})
	handler := s.Middleware(s.ib.Middleware(func(*message.Message) ([]*message.Message, error) {
		<-gate

		return nil, nil
	}))

	var all sync.WaitGroup
	for i := range events {
		all.Go(func() {
			_, err := handler(newMessage(fmt.Sprint("e", i)))
			if err != nil {
				t.Error(err)
			}
		})
	}

	close(gate)
	all.Wait()

	for _, span := range named(s.spans.GetSpans(), "commit") {
		i := slices.IndexFunc(span.Attributes, func(a attribute.KeyValue) bool { return a.Key == "messaging.batch.message_count" })
		if n := int(span.Attributes[i].Value.AsInt64()); n > 1 && (len(span.Links) != n || span.Parent.IsValid()) {
			t.Errorf("a commit of %d events has %d links, and the parent %v", n, len(span.Links), span.Parent)
		} else if n > 1 {
			return
		}
	}

	t.Error("no events were committed together")
}

func TestOutputsCarryTheTraceOn(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	handler := s.Middleware(s.ib.Middleware(func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{newMessage("o1")}, nil
	}))

	for range 2 { // the second time from what was kept
		outputs, err := handler(newMessage("e1"))
		requireOK(t, err)

		spans := s.spans.GetSpans()
		process := named(spans, "process ")

		if got := outputs[0].Metadata["traceparent"]; !strings.Contains(got, process[len(process)-1].SpanContext.TraceID().String()) {
			t.Errorf("the output has traceparent %q", got)
		}
	}
}

// recorder is a publisher.
type recorder chan *message.Message

func (r recorder) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		r <- msg
	}

	return nil
}

func (recorder) Close() error { return nil }

// failsOnce passes its messages on, but reports that its first call has failed.
type failsOnce struct {
	message.Publisher

	failed bool
}

func (p *failsOnce) Publish(topic string, messages ...*message.Message) error {
	if err := p.Publisher.Publish(topic, messages...); err != nil || p.failed {
		return err
	}

	p.failed = true

	return io.ErrClosedPipe
}

func TestKeptMessagesStayInTheTraceOfTheirHandler(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	published := make(recorder, 1)

	publisher, err := s.ib.Publisher("events", &failsOnce{Publisher: published})
	requireOK(t, err)

	handler := s.Middleware(s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, publisher.Publish("receipts", message.NewMessageWithContext(msg.Context(), "o1", nil))
	}))

	for _, want := range []error{io.ErrClosedPipe, nil} { // the duplicate has a trace of its own
		if _, err := handler(newMessage("e1")); !errors.Is(err, want) {
			t.Fatalf("got the error %v, want %v", err, want)
		}

		first := named(s.spans.GetSpans(), "process ")[0].SpanContext
		if got := (<-published).Metadata["traceparent"]; !strings.Contains(got, first.TraceID().String()+"-"+first.SpanID().String()) {
			t.Errorf("the message has traceparent %q", got)
		}
	}
}

func TestOutputsInAnOutboxCarryTheTraceOn(t *testing.T) {
	t.Parallel()

	var s *service

	published := make(recorder, 1)
	s = newService(t, inbox.WithOutbox(func(*sql.Tx) (message.Publisher, error) { return s.Publisher(published), nil }))
	channel := newChannel(t)

	router, err := message.NewRouter(message.RouterConfig{}, nil)
	requireOK(t, err)
	router.AddMiddleware(s.Middleware, s.ib.Middleware)
	router.AddHandler("billing", "orders", channel, "receipts", channel, func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{newMessage("o1")}, nil
	})

	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.Background()) }()

	<-router.Running()
	requireOK(t, channel.Publish("orders", newMessage("e1")))

	output := <-published
	process := named(s.wait(t, "process orders", 1), "process orders")

	if got := output.Metadata["traceparent"]; !strings.Contains(got, process[0].SpanContext.TraceID().String()) {
		t.Errorf("the output has traceparent %q", got)
	}

	requireOK(t, router.Close())
	requireOK(t, <-ended)
}

func TestAPanicEndsTheSpan(t *testing.T) {
	t.Parallel()

	s := newService(t)
	msg := newMessage("e1")

	func() {
		defer func() { _ = recover() }()

		_, _ = s.Middleware(func(*message.Message) ([]*message.Message, error) { panic(secret) })(msg)
	}()

	if spans := s.spans.GetSpans(); len(spans) != 1 || spans[0].Status.Code != codes.Error {
		t.Errorf("spans: %v", spans)
	}

	if trace.SpanContextFromContext(msg.Context()).IsValid() {
		t.Error("the message has the span's context")
	}
}

func (s *service) requireNoSecret(t *testing.T) {
	t.Helper()

	if all := fmt.Sprintf("%+v", s.spans.GetSpans()) + s.collect(t); strings.Contains(all, secret) {
		t.Error("something of a message is in spans or numbers")
	}
}

func TestBadOptionsAreNamed(t *testing.T) {
	t.Parallel()

	for want, opt := range map[string]otelinbox.Option{
		"WithName":           otelinbox.WithName(""),
		"WithTracerProvider": otelinbox.WithTracerProvider(nil),
		"WithMeterProvider":  otelinbox.WithMeterProvider(nil),
		"WithPropagator":     otelinbox.WithPropagator(nil),
		"option 1 of 1":      nil,
	} {
		if _, err := otelinbox.New(opt); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
