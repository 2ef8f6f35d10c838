package main

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/bench/results"
)

const (
	remoteCall     = 200 * time.Millisecond // that each handler waits for after its write
	requestRate    = 20                     // per second
	requestTimeout = 5 * time.Second        // or -duration if that is shorter, so that a trial run ends soon
)

// webRequests compares web requests beside a backlog of events, before and after the README's diff.
func webRequests(ctx context.Context, b bench) error {
	for _, setup := range webSetups {
		c := comparison{
			title: setup.title,
			reset: func(context.Context) error { return nil }, // each run opens its own service
			variants: []variant{
				{name: results.Before, run: setup.run(b, false), warmsItself: true},
				{name: results.After, run: setup.run(b, true), warmsItself: true},
			},
		}

		if _, err := b.compare(ctx, c); err != nil {
			return err
		}
	}

	return nil
}

func (setup webSetup) run(b bench, withInbox bool) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) error {
		return setup.open(ctx, b, withInbox, func(s webService) error {
			if err := s.migrate(ctx); err != nil {
				return err
			}

			events := newBroker(1, math.MaxInt64)

			router, err := s.newRouter(events, setup.consumers)
			if err != nil {
				return err
			}

			wait, err := runRouter(ctx, router)
			if err != nil {
				return err
			}

			return firstOf(s.measure(ctx, m, events, b.duration), router.Close(), wait())
		})
	}
}

func (s webService) newRouter(events message.Subscriber, consumers int) (*message.Router, error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	if s.inbox != nil {
		router.AddMiddleware(inbox.FailuresOnly(nil), s.inbox.Middleware)
		router.AddPlugin(s.inbox.Plugin)
	}

	for i := range consumers {
		router.AddConsumerHandler(fmt.Sprint(consumer, i), topic, events, func(msg *message.Message) error {
			if err := s.exec(msg.Context(), insertWrite); err != nil {
				return err
			}

			time.Sleep(remoteCall)

			return nil
		})
	}

	return router, nil
}

// measure counts events while requests arrive. The backlog lasts until the last request is answered or has timed out.
func (s webService) measure(ctx context.Context, m *meter, events *broker, duration time.Duration) error {
	time.Sleep(min(duration, 2*remoteCall)) // until the handlers are busy

	if err := m.start(ctx); err != nil {
		return err
	}

	var (
		first        = events.acked.Load()
		timeout      = min(duration, requestTimeout)
		counting     errgroup.Group
		sent, failed atomic.Int64
	)

	counting.Go(func() error {
		time.Sleep(duration)

		return m.stop(ctx, max(events.acked.Load()-first, 1))
	})

	// SQLite waits for its lock beyond a request's deadline.
	ending := time.AfterFunc(duration+timeout, func() { _ = events.Close() })
	defer ending.Stop()

	took, err := latencyAt(0, requestRate, duration, func() error {
		sent.Add(1)

		if s.request(ctx, timeout) != nil {
			failed.Add(1)
		}

		return nil
	})
	if err := firstOf(err, counting.Wait()); err != nil {
		return err
	}

	m.sample.latency = []latency{took}
	m.sample.requests, m.sample.failedRequests = sent.Load(), failed.Load()

	select {
	case err := <-events.failed:
		return err
	default:
		return nil
	}
}

// request also fails if its write succeeds too late.
func (s webService) request(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return firstOf(s.exec(ctx, insertWrite), ctx.Err())
}
