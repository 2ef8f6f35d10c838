package inboxtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// Deliver delivers a copy of the message once, to the handler in a router behind the inbox. It returns the messages
// that [inbox.Inbox.Publisher] published after the commit, followed by the messages that the handler returned, or the
// error that nacked the message; a panic is returned as an error.
//
// For a duplicate, Deliver returns the event's messages again, although the inbox publishes only the messages that have
// not gone out. To count the copies, pass a publisher that records them to [inbox.Inbox.Publisher].
func Deliver[H Handler](t testing.TB, env *Env, handler H, msg *message.Message) ([]*message.Message, error) {
	t.Helper()

	c := startConsumer(t, env, handlerFunc(handler))
	defer c.stop()

	d := c.deliver(msg)

	return d.published, d.err
}

// Handler is the constraint for a router's handler functions, with or without returned messages.
type Handler interface {
	message.HandlerFunc | message.NoPublishHandlerFunc |
		func(*message.Message) ([]*message.Message, error) | func(*message.Message) error
}

func handlerFunc[H Handler](h H) message.HandlerFunc {
	consume := func(h message.NoPublishHandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return nil, h(msg) }
	}

	switch h := any(h).(type) {
	case message.HandlerFunc:
		return h
	case func(*message.Message) ([]*message.Message, error):
		return h
	case message.NoPublishHandlerFunc:
		return consume(h)
	case func(*message.Message) error:
		return consume(h)
	default:
		panic("unreachable: not a Handler")
	}
}

// consumer is a router with one handler behind the inbox. The handler gets its messages from source, and the messages
// that it returns go to sink:
//
//	deliver → source → report → Inbox.Middleware → startHistory → handler
//
// A router tells its subscriber only of the ack or nack, so report passes the result back to deliver, see [trail].
type consumer struct {
	env    *Env
	router *message.Router
	source *source
	sink   *sink
	ended  chan error
}

func startConsumer(t testing.TB, env *Env, h message.HandlerFunc) *consumer {
	t.Helper()

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		t.Fatalf("inboxtest: %v", err)
	}

	env.deletePublished() // the test may have published through the inbox outside of a delivery

	c := &consumer{
		env:    env,
		router: router,
		source: &source{messages: make(chan *message.Message)},
		sink:   &sink{},
		ended:  make(chan error, 1),
	}

	router.AddMiddleware(report, env.Inbox.Middleware)
	router.AddHandler("inboxtest", "inboxtest_in", c.source, "inboxtest_out", c.sink, env.startHistory(h))

	go func() { c.ended <- router.Run(context.Background()) }()

	select {
	case <-router.Running():
	case err := <-c.ended:
		t.Fatalf("inboxtest: running a router: %v", err)
	}

	return c
}

// stop ignores errors, since nothing is in flight.
func (c *consumer) stop() {
	_ = c.router.Close()
	<-c.ended //nolint:errcheck // nothing is in flight
}

// delivery is the result of delivering one copy of a message.
type delivery struct {
	published []*message.Message // the result for [Deliver], which includes the messages of earlier deliveries
	outputs   []*message.Message // returned to the router by this delivery
	err       error              // an error of the handler or the inbox, or a panic
}

// isRecorded reports whether the event is on record after the delivery.
func (d delivery) isRecorded() bool { return d.err == nil || errors.Is(d.err, errAnswerLost) }

// deliver delivers a copy of the message, so that changes by the handler do not affect the next delivery.
func (c *consumer) deliver(msg *message.Message) delivery {
	tr := &trail{history: &history{}, reported: make(chan delivery, 1)}

	again := msg.Copy()
	again.Payload = bytes.Clone(msg.Payload)
	again.SetContext(context.WithValue(msg.Context(), trailKey{}, tr))

	c.source.messages <- again
	d := <-tr.reported

	select {
	case <-again.Acked():
	case <-again.Nacked():
	}

	c.env.deletePublished()

	return d
}

// trail is the state of one delivery. It travels in the message's context, where the middlewares and hooks of this
// package find it.
type trail struct {
	history    *history // what the deliveries of the event have published
	ranHandler bool
	reported   chan delivery // passes the result to [consumer.deliver]
}

type trailKey struct{}

// isOfMessage reports whether a context is derived from the context of a delivered message.
func isOfMessage(ctx context.Context) bool { return ctx.Value(trailKey{}) != nil }

// report is a middleware that passes the result to deliver.
func report(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		tr, _ := msg.Context().Value(trailKey{}).(*trail)
		returned := false

		defer func() {
			if r := recover(); r != nil {
				outputs = nil
				err = fmt.Errorf("panic: %v", r)
			} else if !returned {
				err = errors.New("the handler ended its goroutine, as t.Fatal and t.FailNow do: " +
					"return an error instead")

				msg.Nack() // the router does not nack after runtime.Goexit
			}

			tr.reported <- delivery{published: tr.history.endDelivery(outputs, err), outputs: outputs, err: err}
		}()

		outputs, err = h(msg)
		returned = true

		return outputs, err
	}
}

// source is the broker, for one subscription.
type source struct{ messages chan *message.Message }

// Subscribe ends the subscription with ctx, which a closing router always cancels.
func (s *source) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	context.AfterFunc(ctx, func() { close(s.messages) })

	return s.messages, nil
}

func (*source) Close() error { return nil }

// sink publishes nowhere, and fails while it is down.
type sink struct{ down atomic.Bool }

func (s *sink) Publish(string, ...*message.Message) error {
	if s.down.Load() {
		return errInjected
	}

	return nil
}

func (*sink) Close() error { return nil }
