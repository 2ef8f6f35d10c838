package ordinary_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func anyEngine() []testdb.Engine { return []testdb.Engine{testdb.Default()} }

func returnInvoice(msg *message.Message) ([]*message.Message, error) {
	return []*message.Message{message.NewMessageWithContext(msg.Context(), "invoice-"+msg.UUID, nil)}, nil
}

func publishInvoice(ctx context.Context, in *instance, event int) error {
	return in.publish(ctx, fmt.Sprint("invoice-", event))
}

// failPublishes makes a broker refuse its messages number first to last, counted from 1.
func failPublishes(broker *running.Sink, first, last int64) {
	var publishes atomic.Int64

	broker.Check = func(string, *message.Message) error {
		if n := publishes.Add(1); n >= first && n <= last {
			return fixture.ErrBrokerDown
		}

		return nil
	}
}

type tenantKey struct{}

func TestReturnedMessages(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "keep their order through an outage of the broker", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			failPublishes(&s.broker, 2, 11)

			in := s.newInstance(t)
			in.router.AddHandler("billing", "orders", in.orders, "invoices", in.publisher, returnInvoice)
			running.Run(t, in.router)
			in.deliver(t, 5, 1)
		},
		want: outcome{Messages: running.Numbered("invoice-%d", 5)},
	})

	compare(t, comparison{
		name: "have the context of a redelivery to another instance", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			failPublishes(&s.broker, 1, 1)

			for _, acked := range []bool{false, true} {
				in := s.newInstance(t)
				in.router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(msg *message.Message) {
					msg.SetContext(context.WithValue(msg.Context(), tenantKey{}, "acme"))
				}))
				in.router.AddPublisherDecorators(message.MessageTransformPublisherDecorator(func(msg *message.Message) {
					msg.UUID = fmt.Sprint(msg.UUID, "-", msg.Context().Value(tenantKey{}))
				}))
				in.router.AddHandler("billing", "orders", in.orders, "invoices", &s.broker, returnInvoice)

				stop := running.Run(t, in.router)
				require.Equal(t, "acked", in.offer(t.Context(), 0), acked)
				stop()
			}
		},
		want: outcome{Messages: []string{"invoice-0-acme"}},
	})
}

func TestSlowPublisher(t *testing.T) {
	t.Parallel()

	const fanOut = 60

	compare(t, comparison{
		name: "sends a long fan-out once beside a second instance", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			s.pool.tables.SetDuration(t, "Heartbeat", 100*time.Millisecond)
			s.pool.tables.SetDuration(t, "Resend", 3*time.Second)
			s.broker.Check = func(string, *message.Message) error {
				<-time.After(110 * time.Millisecond)

				return nil
			}

			handle := func(ctx context.Context, in *instance, _ int) (err error) {
				for n := range fanOut {
					err = errors.Join(err, publishInvoice(ctx, in, n))
				}

				return err
			}

			s.start(t, handle)
			s.start(t, handle).deliver(t, 1, 1)
		},
		want: outcome{Messages: running.Numbered("invoice-%d", fanOut)},
	})

	hangOnce := func(t *testing.T, s *service) {
		t.Helper()

		var hasHung atomic.Bool

		s.pool.tables.SetDuration(t, "Send", 100*time.Millisecond)
		s.timeout, s.broker.Check = 100*time.Millisecond, func(_ string, msg *message.Message) error {
			if hasHung.Swap(true) {
				return nil
			}

			select {
			case <-msg.Context().Done():
			case <-t.Context().Done():
			}

			return msg.Context().Err()
		}
	}

	compare(t, comparison{
		name: "that hangs until its context ends is retried", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			hangOnce(t, s)
			s.start(t, publishInvoice).deliver(t, 1, 1)
		},
		want: outcome{Messages: []string{"invoice-0"}},
	})

	compare(t, comparison{
		name: "that hangs with a returned message gets it again", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			hangOnce(t, s)

			in := s.newInstance(t)
			in.router.AddHandler("billing", "orders", in.orders, "invoices", &s.broker, returnInvoice)
			running.Run(t, in.router)
			in.deliver(t, 1, 1)
		},
		want: outcome{Messages: []string{"invoice-0"}},
	})
}
