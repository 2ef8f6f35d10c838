package unfinished_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// newPatientService returns a service whose Timeout and redelivery leave a handler all its time.
func newPatientService(t *testing.T, m mode) *service {
	s := newService(t, openDatabase(t), m)
	s.timeout, s.pause = time.Hour, 6*time.Minute

	return s
}

// logsAHungCall needs some seconds more after the end of its first call's context, and then returns nil.
func logsAHungCall(waited *time.Duration) handlerFunc {
	return func(s *service, call int, msg *message.Message) ([]*message.Message, error) {
		began := time.Now()

		outputs, err := givesUpAtFirst(1)(s, call, msg)
		if call == 1 {
			*waited = time.Since(began)

			<-time.After(2 * time.Second)
		}

		return outputs, err
	}
}

func TestTheEndOfARunningHandlersContext(t *testing.T) {
	t.Parallel()

	const overtime, grace = cancelAfter + 3*time.Minute, cancelAfter + 3*time.Second

	timeoutInFront := func(d time.Duration) func(*service) {
		return func(s *service) { s.first = []message.HandlerMiddleware{middleware.Timeout(d)} }
	}
	txTimeout := func(d time.Duration) func(*service) {
		return func(s *service) { s.options = []inbox.Option{inbox.WithTxTimeout(d)} }
	}
	handlerTimeout := func(s *service) { s.storing = []inbox.SubscriberOption{inbox.WithHandlerTimeout(time.Minute)} }

	for name, c := range map[string]struct {
		mode    mode
		at      moment
		arrange func(*service)
		want    time.Duration
	}{
		"a cancellation":                     {withPlugin, duringCall, nil, overtime},
		"a deadline":                         {withPlugin, atDeadline, nil, overtime},
		"a shutdown":                         {withPlugin, atShutdown, nil, grace},
		"without the plugin":                 {readme, duringCall, nil, grace},
		"a shorter WithTxTimeout":            {withPlugin, duringCall, txTimeout(time.Minute), time.Minute},
		"a longer WithTxTimeout":             {withPlugin, duringCall, txTimeout(5 * time.Minute), 5 * time.Minute},
		"a short Timeout in front":           {withPlugin, duringCall, timeoutInFront(time.Minute), time.Minute},
		"a long Timeout in front":            {withPlugin, duringCall, timeoutInFront(time.Hour), overtime},
		"a deadline with a Timeout in front": {withPlugin, atDeadline, timeoutInFront(time.Hour), overtime},
		"a cancellation under AddHandler":    {addHandler, duringCall, nil, overtime},
		"a deadline under AddHandler":        {addHandler, atDeadline, nil, overtime},
		"a shutdown under AddHandler":        {addHandler, atShutdown, nil, grace},
		"WithHandlerTimeout":                 {addHandler, duringCall, handlerTimeout, time.Minute},
	} {
		runInBubble(t, name, func(t *testing.T) {
			var waited time.Duration

			s := newPatientService(t, c.mode)
			s.handler = logsAHungCall(&waited)

			if c.arrange != nil {
				c.arrange(s)
			}

			s.run(c.at)
			require.Equal(t, "the time until the end", waited, c.want)
		})
	}
}

func TestAShutdownEndsTheOvertimeAfterAGracePeriod(t *testing.T) {
	t.Parallel()

	for _, m := range []mode{withPlugin, addHandler} {
		runInBubble(t, m.name, func(t *testing.T) {
			var waited time.Duration

			s := newPatientService(t, m)
			s.handler, s.pause = logsAHungCall(&waited), time.Minute

			s.start()
			s.deliver(duringCall)
			s.stop()
			require.Equal(t, "the time until the end", waited, cancelAfter+s.pause+3*time.Second)
		})
	}
}

// The inbox cannot read the settings of the fake subscriber, so only a message that it stores is certain to come again.
func TestALateNilIsRolledBackOnlyIfTheMessageComesAgain(t *testing.T) {
	t.Parallel()

	repeated, committed := outcome{calls: 2, begun: 1, finished: 1, mails: 1}, outcome{calls: 1, begun: 1}

	for _, c := range []struct {
		mode mode
		at   moment
		want outcome
	}{
		{addHandler, duringCall, repeated},
		{addHandler, atDeadline, repeated},
		{subscriber, atShutdown, repeated},
		{mode{name: "Subscriber with InTx", stores: true, usesInTx: true}, atShutdown, repeated},
		{addHandler, atShutdown, committed},
		{withPlugin, duringCall, committed},
	} {
		runInBubble(t, c.mode.name+"/"+string(c.at), func(t *testing.T) {
			s := newPatientService(t, c.mode)
			s.handler = logsAHungCall(new(time.Duration))

			got := s.run(c.at)
			got.seen = nil
			require.Equal(t, "the outcome", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", c.want))
		})
	}
}

func TestAWithTxTimeoutAboveASlowHandlersTimeLetsItCommit(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		s := newPatientService(t, addHandler)
		s.handler, s.options = finishesLate(4*time.Minute), []inbox.Option{inbox.WithTxTimeout(5 * time.Minute)}

		got := s.run(duringCall)
		require.Equal(t, "calls and commits", []int{got.calls, got.finished}, []int{1, 1})
	})
}

// Another delivery would get no more time.
func TestAHandlerThatOutlastsAMiddlewaresLimitAndTheAckDeadlineCommits(t *testing.T) {
	t.Parallel()

	cancelling := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx, cancel := context.WithCancel(msg.Context())
			defer time.AfterFunc(cancelAfter/2, cancel).Stop()

			msg.SetContext(ctx)

			return h(msg)
		}
	}

	for name, limit := range map[string]message.HandlerMiddleware{
		"a Timeout before the deadline": middleware.Timeout(cancelAfter / 2),
		"a Timeout after the deadline":  middleware.Timeout(2 * cancelAfter),
		"a cancellation":                cancelling,
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := newPatientService(t, addHandler)
			s.handler, s.first = finishesLate(10*time.Second), []message.HandlerMiddleware{limit}

			got := s.run(duringCall)
			require.Equal(t, "calls and commits", []int{got.calls, got.finished}, []int{1, 1})
		})
	}
}
