package cancellations_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// fillQueue publishes the events, and returns a function that connects an instance to their queue.
func fillQueue(t *testing.T, s *service) (subscribe func() message.Subscriber) {
	config := clients.DurableQueue(t)
	require.OK(t, clients.AMQPSubscriber(t, config).SubscribeInitialize(s.topic))
	s.publishEvents(t, clients.AMQPPublisher(t, config))

	return func() message.Subscriber { return clients.AMQPSubscriber(t, config) }
}

// compareWithPlainWatermill is compare, and also requires that the service is right before it adds the inbox.
func compareWithPlainWatermill(t *testing.T, name string, want results, run func(t *testing.T, s *service) string) {
	t.Helper()

	t.Run(name, func(t *testing.T) {
		t.Parallel()
		compare(t, want, run)

		t.Run("without the inbox", func(t *testing.T) {
			t.Parallel()
			require.Equal(t, "the result", run(t, newService(t, wiring{policy: returnsNone, isPlain: true})), right)
		})
	})
}

func TestACallThatAlwaysFails(t *testing.T) {
	t.Parallel()

	for name, arrange := range map[string]func(s *service){
		"is refused": func(s *service) {
			s.call = func(context.Context, int32) error { return errors.New("the device is refused") }
		},
		"meets its own timeout": func(s *service) { s.call = hangUntilOwnTimeout },
		"meets Timeout":         func(s *service) { s.call, s.timeout = hang, shortTimeout },
	} {
		compareWithPlainWatermill(t, name, results{right, blocked, right}, func(t *testing.T, s *service) string {
			arrange(s)
			s.start(t, fillQueue(t, s)())

			return s.result(t, false)
		})
	}
}

// deployment stops an instance during the troubled event's call, and then starts the next instance.
type deployment struct {
	isLate            bool
	wrapsNothing      bool // the client's error hides the cancellation
	endsWithProcess   bool // the client has the process's context, and ignores the handler's context
	closesClientsLast bool // the process's context ends only after router.Run has returned
}

func TestACallInADeployment(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		deployment
		want results
	}{
		// closeSignal hides the subscriber's settings, so no redelivery is certain. See TestACallInAShutdown.
		"ends with its context":                  {deployment{}, results{right, right, right}},
		"and the handler is late":                {deployment{isLate: true}, results{lost, right, right}},
		"and the error also wraps nothing":       {deployment{isLate: true, wrapsNothing: true}, results{lost, right, right}},
		"ends with the process's context":        {deployment{endsWithProcess: true}, results{lost, right, right}},
		"and its error wraps nothing":            {deployment{endsWithProcess: true, wrapsNothing: true}, results{lost, right, lost}},
		"and that context ends after the router": {deployment{endsWithProcess: true, wrapsNothing: true, closesClientsLast: true}, results{right, right, right}},
	} {
		compareWithPlainWatermill(t, name, c.want, c.run)
	}
}

// closeSignal tells that a subscriber has closed, and has therefore given its message back to RabbitMQ.
type closeSignal struct {
	message.Subscriber

	signal func()
}

func (c closeSignal) Close() error {
	defer c.signal()

	return c.Subscriber.Close()
}

func (d deployment) run(t *testing.T, s *service) string {
	inCall, closed := make(chan struct{}), make(chan struct{})

	process, endProcess := context.WithCancel(t.Context())
	defer endProcess()

	if d.endsWithProcess {
		s.db.SetDuration(t, "Grace", require.Patience) // the handler's context stays alive, however slow the machine is
	}

	s.isLate = d.isLate
	s.call = func(ctx context.Context, number int32) error {
		if number > 1 {
			return nil
		}

		close(inCall)
		<-closed

		if d.endsWithProcess {
			ctx = process
		} else {
			<-ctx.Done()
		}

		if err := ctx.Err(); err == nil || !d.wrapsNothing {
			return err
		}

		return errors.New("the client has given up")
	}

	subscribe := fillQueue(t, s)
	stop := s.start(t, closeSignal{subscribe(), sync.OnceFunc(func() { close(closed) })})
	require.Await(t, "the call", inCall)

	if !d.closesClientsLast {
		endProcess()
	}

	stop()
	s.start(t, subscribe())

	return s.result(t, true)
}
