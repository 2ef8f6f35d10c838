package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

// prefetching is a subscriber that has already received its messages, and ends a subscription with its context.
type prefetching struct {
	messages []*message.Message
	err      error
}

func prefetch(ids ...string) prefetching {
	var p prefetching
	for _, id := range ids {
		p.messages = append(p.messages, message.NewMessage(id, nil))
	}

	return p
}

func (p prefetching) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	ch := make(chan *message.Message, len(p.messages))
	for _, msg := range p.messages {
		ch <- msg
	}

	context.AfterFunc(ctx, func() { close(ch) })

	return ch, p.err
}

func (prefetching) Close() error { return nil }

func (p prefetching) requireAnswers(t *testing.T, want ...string) {
	t.Helper()

	var answers []string

	for _, msg := range p.messages {
		select {
		case <-msg.Acked():
			answers = append(answers, "ack")
		case <-msg.Nacked():
			answers = append(answers, "nack")
		default:
			answers = append(answers, "none")
		}
	}

	if !slices.Equal(answers, want) {
		t.Errorf("the answers are %v, want %v", answers, want)
	}
}

func newSerialRouter() *message.Router {
	router := message.NewDefaultRouter(nil)
	router.AddSubscriberDecorators(inbox.OneAtATime)

	return router
}

// runFor runs a router, cancels it after d, and returns how long its shutdown has taken.
func runFor(t *testing.T, router *message.Router, d time.Duration) time.Duration {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()

	began := time.Now()

	check(router.Run(ctx))

	return time.Since(began) - d
}

func TestOneAtATimeGivesEachHandlerItsMessagesInTurn(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		var (
			mu     sync.Mutex
			starts = map[string]time.Duration{}
		)

		began := time.Now()
		handle := func(msg *message.Message) error {
			mu.Lock()
			starts[msg.UUID] = time.Since(began)
			mu.Unlock()

			time.Sleep(time.Minute) // a running router has no limit

			if msg.UUID == "order-1" {
				return errors.New("declined")
			}

			return nil
		}

		orders, refunds, router := prefetch("order-0", "order-1", "order-2"), prefetch("refund-0"), newSerialRouter()
		router.AddConsumerHandler("billing", "orders", orders, handle)
		router.AddConsumerHandler("refunds", "refunds", refunds, handle)
		runFor(t, router, time.Hour)

		orders.requireAnswers(t, "ack", "nack", "ack")

		for id, want := range map[string]time.Duration{"order-0": 0, "order-1": time.Minute, "order-2": 2 * time.Minute, "refund-0": 0} {
			if starts[id] != want {
				t.Errorf("%s has started after %v, want %v", id, starts[id], want)
			}
		}
	})
}

// A loop handles what its channel still holds, and a subscriber such as a GoChannel has no other copy.
func TestOneAtATimeHandlesTheDeliveredMessagesInAShutdown(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		orders, router := prefetch("a", "b", "c", "d"), newSerialRouter()
		router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
			time.Sleep(10 * time.Second)

			return nil
		})

		if took := runFor(t, router, time.Second); took != 39*time.Second {
			t.Errorf("the shutdown has taken %v, want the rest of four calls in turn", took)
		}

		orders.requireAnswers(t, "ack", "ack", "ack", "ack")
	})
}

func TestOneAtATimeReadsNoBacklogFromABroker(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		queue := make(chan *message.Message, 10)
		for range cap(queue) {
			queue <- message.NewMessage("e1", nil)
		}

		close(queue)

		sub, err := inbox.OneAtATime(queued{messages: queue})
		check(err)

		messages, err := sub.Subscribe(ctx, "orders")
		check(err)

		first := <-messages

		synctest.Wait()

		if len(queue) != 8 {
			t.Errorf("%d messages are unread, want all but the running message and the next", len(queue))
		}

		first.Ack()

		for msg := range messages {
			msg.Ack()
		}
	})
}

func TestAGoChannelsBacklogDelaysAStopForALimitedTime(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		orders, router := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil), newSerialRouter()
		check(orders.Publish("orders", prefetch(strings.Split(strings.Repeat("e", 1000), "")...).messages...))

		router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
			time.Sleep(time.Second)

			return nil
		})

		if took := runFor(t, router, time.Second/2); took < 30*time.Second || took > 33*time.Second {
			t.Errorf("the shutdown has taken %v", took)
		}
	})
}

// failsIfCancelled treats a cancelled message as Watermill's Retry does, whose package would add a dependency to this module.
func failsIfCancelled(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if err := msg.Context().Err(); err != nil {
			return nil, err
		}

		return next(msg)
	}
}

//nolint:paralleltest // replaces the default logger
func TestAStopLogsHowManyEventsOfAGoChannelItHasDropped(t *testing.T) {
	defer slog.SetDefault(slog.Default())

	for name, c := range map[string]struct {
		events      int
		middlewares []message.HandlerMiddleware
	}{
		"behind Retry":                        {20, []message.HandlerMiddleware{failsIfCancelled}},
		"when time runs out":                  {100, nil},
		"and logs nothing if it has finished": {20, nil},
	} {
		var log strings.Builder

		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))

		synctest.Test(t, func(t *testing.T) {
			orders, router, handled := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil), newSerialRouter(), 0
			check(orders.Publish("orders", prefetch(strings.Split(strings.Repeat("e", c.events), "")...).messages...))

			router.AddMiddleware(c.middlewares...)
			router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
				time.Sleep(time.Second)
				handled++

				return nil
			})
			runFor(t, router, time.Second/2)

			want := fmt.Sprintf("events=%d topic=orders warning=dropped-backlog\n", c.events-handled)
			if got := log.String(); (handled < c.events) != strings.HasSuffix(got, want) || (handled == c.events) != (got == "") {
				t.Errorf("%s: %d of %d events were handled, and the log has %q", name, handled, c.events, got)
			}

			if finishes := strings.HasSuffix(name, "finished"); finishes != (handled == c.events) {
				t.Errorf("%s: %d of %d events were handled", name, handled, c.events)
			}
		})
	}
}

// queued is a subscriber whose channel the test has filled.
type queued struct {
	prefetching

	messages chan *message.Message
}

func (q queued) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return q.messages, nil
}

// Router.Close waits only for the calls that were running when it began, and for the subscription's end.
func TestOneAtATimeEndsItsSubscriptionAfterTheLastAnswer(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		orders := prefetch("a", "b")

		sub, err := inbox.OneAtATime(orders)
		check(err)

		ctx, stop := context.WithCancel(t.Context())
		messages, err := sub.Subscribe(ctx, "orders")
		check(err)
		stop()

		for msg := range messages {
			time.AfterFunc(time.Second, func() { msg.Ack() })
		}

		orders.requireAnswers(t, "ack", "ack")
	})
}

func TestAHungHandlerBehindOneAtATimeDoesNotBlockTheShutdown(t *testing.T) {
	t.Parallel()

	const closeTimeout = 30 * time.Second // Watermill's default

	for name, c := range map[string]struct {
		ids, answers []string
		shutdown     time.Duration
	}{
		"alone":              {[]string{"hung"}, []string{"none"}, 15*time.Second + closeTimeout},
		"before two waiting": {[]string{"hung", "b", "c"}, []string{"none", "nack", "nack"}, 15*time.Second + closeTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				orders, router := prefetch(c.ids...), newSerialRouter()
				router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
					<-t.Context().Done()

					return nil
				})

				if took := runFor(t, router, time.Minute); took != c.shutdown {
					t.Errorf("the shutdown has taken %v, want %v", took, c.shutdown)
				}

				orders.requireAnswers(t, c.answers...)
			})
		})
	}
}

func TestABacklogBehindASlowHandlerOutlastsItsGoChannel(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		orders := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
		check(orders.Publish("orders", prefetch("a", "b", "c", "d").messages...))

		var calls atomic.Int32

		router := newSerialRouter()
		router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
			if calls.Add(1) == 1 {
				time.Sleep(20 * time.Second)
			}

			return nil
		})
		time.AfterFunc(time.Second, func() { check(orders.Close()) })
		check(router.Run(t.Context()))

		if got := calls.Load(); got != 4 {
			t.Errorf("%d events were handled, want 4", got)
		}
	})
}

// The service closes the Pub/Sub itself, so neither the router's context nor the decorator's Close reports the shutdown.
func TestAHungHandlerBehindOneAtATimeDoesNotOutlastItsPubSub(t *testing.T) {
	t.Parallel()

	const closeTimeout = 30 * time.Second // Watermill's default

	inMemory := func(ids ...string) (message.Subscriber, func()) {
		orders := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
		check(orders.Publish("orders", prefetch(ids...).messages...))

		return orders, func() { check(orders.Close()) }
	}

	for name, connect := range map[string]func() (sub message.Subscriber, closeIt func()){
		"a GoChannel":                func() (message.Subscriber, func()) { return inMemory("a") },
		"a GoChannel with a backlog": func() (message.Subscriber, func()) { return inMemory("a", "b", "c") },
		"a broker": func() (message.Subscriber, func()) {
			queue := make(chan *message.Message, 1)
			queue <- message.NewMessage("a", nil)

			return queued{messages: queue}, func() { close(queue) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				orders, closeOrders := connect()

				router := newSerialRouter()
				router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error {
					<-t.Context().Done()

					return nil
				})
				time.AfterFunc(time.Minute, closeOrders)

				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()

				began := time.Now()

				check(router.Run(ctx))

				want := 15*time.Second + closeTimeout
				if name == "a GoChannel with a backlog" {
					want += 30 * time.Second // the backlog's time
				}

				if took := time.Since(began) - time.Minute; took != want {
					t.Errorf("the shutdown has taken %v, want %v", took, want)
				}
			})
		})
	}
}

func TestClosingOneAtATimeEndsItsWait(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		orders := prefetch("unanswered", "waiting")

		sub, err := inbox.OneAtATime(orders)
		check(err)

		messages, err := sub.Subscribe(t.Context(), "orders")
		check(err)

		<-messages
		check(sub.Close())
		time.Sleep(time.Minute)
		orders.requireAnswers(t, "none", "nack")
	})
}

func TestOneAtATimeReturnsErrors(t *testing.T) {
	t.Parallel()

	if _, err := inbox.OneAtATime(nil); err == nil || err.Error() != "inbox: OneAtATime: the subscriber is nil" {
		t.Errorf("the error for nil is %v", err)
	}

	refused := errors.New("refused")

	sub, err := inbox.OneAtATime(prefetching{err: refused})
	check(err)

	if _, err := sub.Subscribe(t.Context(), "orders"); !errors.Is(err, refused) {
		t.Errorf("the error of Subscribe is %v, want the subscriber's", err)
	}
}
