package inboxtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// consumer is a router with one handler behind the inbox.
type consumer struct {
	router *message.Router
	source *source
	ended  chan error
}

func startConsumer(t testing.TB, ib *inbox.Inbox, h message.HandlerFunc) *consumer {
	t.Helper()

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		t.Fatalf("inboxtest: %v", err)
	}

	c := &consumer{router, &source{messages: make(chan *message.Message)}, make(chan error, 1)}

	router.AddMiddleware(report, ib.Middleware)
	router.AddHandler("inboxtest", "inboxtest_in", c.source, "inboxtest_out", discard{}, h)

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
	<-c.ended //nolint:errcheck // for the same reason
}

// delivery is the result of delivering one copy of a message.
type delivery struct {
	kept    []*message.Message // published through Inbox.Publisher after the commit
	outputs []*message.Message // returned
	err     error              // why the message was nacked: an error of the handler or the inbox, or a panic
}

type reportKey struct{}

// isOfMessage reports whether a context is derived from that of a delivered message.
func isOfMessage(ctx context.Context) bool { return ctx.Value(reportKey{}) != nil }

// deliver delivers a copy of the message, so that changes by the handler do not affect the next delivery.
func (c *consumer) deliver(msg *message.Message) delivery {
	reported, kept := make(chan delivery, 1), &keptList{}

	again := msg.Copy()
	again.Payload = bytes.Clone(msg.Payload)
	again.SetContext(context.WithValue(context.WithValue(msg.Context(), reportKey{}, reported), keptKey{}, kept))

	c.source.messages <- again
	d := <-reported
	d.kept = kept.all()

	select {
	case <-again.Acked():
	case <-again.Nacked():
	}

	return d
}

// report is a middleware that passes the result to deliver.
func report(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		reported, _ := msg.Context().Value(reportKey{}).(chan delivery)
		returned := false

		defer func() {
			if r := recover(); r != nil {
				outputs, err = nil, fmt.Errorf("panic: %v", r)
			} else if !returned {
				err = errors.New("the handler ended its goroutine, as t.Fatal and t.FailNow do: return an error instead")

				msg.Nack() // the router does not
			}

			reported <- delivery{outputs: outputs, err: err}
		}()

		outputs, err = h(msg)
		returned = true

		return outputs, err
	}
}

// source is the broker.
type source struct {
	messages chan *message.Message
	once     sync.Once
}

func (s *source) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return s.messages, nil
}

func (s *source) Close() error {
	s.once.Do(func() { close(s.messages) })

	return nil
}

// discard publishes nowhere.
type discard struct{}

func (discard) Publish(string, ...*message.Message) error { return nil }
func (discard) Close() error                              { return nil }
