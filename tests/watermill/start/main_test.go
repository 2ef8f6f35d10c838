// Package start_test tests that a service whose settings lose events does not start, on Watermill's real router and clients. The
// inbox reads their unexported fields, so the stage newest-libraries also runs this suite on their latest versions.
package start_test

import (
	"context"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// service is a router with the inbox's plugin.
type service struct {
	*fixture.Service

	router *message.Router
}

func newService(t *testing.T, opts ...inbox.Option) *service {
	t.Helper()

	return newServiceOn(t, testdb.Default(), opts...)
}

func newServiceOn(t *testing.T, engine testdb.Engine, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{fixture.New(t, testdb.OpenWithEffects(t, engine), opts...), running.NewRouter(t)}
	s.router.AddPlugin(s.Inbox.Plugin)

	return s
}

func (s *service) charge(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) }

// addBilling adds the handler billing under the inbox.
func (s *service) addBilling(topic string, sub message.Subscriber) {
	s.router.AddConsumerHandler("billing", topic, sub, s.charge).AddMiddleware(s.Inbox.Middleware)
}

// start returns the error of the router's Run, or nil once the router is running.
func (s *service) start(t *testing.T) error {
	t.Helper()

	ctx, cancel := context.WithCancel(context.Background())
	stopped := running.Go(func() error { return s.router.Run(ctx) })

	select {
	case err := <-stopped:
		cancel()

		return err
	case <-s.router.Running():
		t.Cleanup(func() {
			cancel()
			require.OK(t, require.Await(t, "the router to stop", stopped))
		})

		return nil
	}
}

// requireRefused fails unless err and one log line refuse the subject, such as `handler "billing"`, under a name.
func (s *service) requireRefused(t *testing.T, err error, subject, name, fix string) {
	t.Helper()
	require.ErrorNames(t, err, "inbox: "+subject+": ", fix, " ("+name+")")
	require.ErrorIs(t, err, inbox.ErrRefused)
	require.Equal(t, "prefixes in "+err.Error(), strings.Count(err.Error(), "inbox: "), 1)

	lines := s.Log.Errors()
	require.Equal(t, "logged lines", len(lines), 1)
	require.Equal[any](t, "the line's name", lines[0].Fields["warning"], name)
}

// requireStarts fails unless the router starts without a log line.
func (s *service) requireStarts(t *testing.T) {
	t.Helper()
	require.OK(t, s.start(t))
	s.Log.RequireWarnings(t)
}

// requireEachModeRefuses adds a subscriber in each of the three modes.
func requireEachModeRefuses(t *testing.T, sub message.Subscriber, name, fix string) {
	t.Helper()

	s := newService(t)
	s.addBilling("orders", sub)
	s.requireRefused(t, s.start(t), `handler "billing"`, name, fix)

	s = newService(t)
	_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", sub, s.charge)
	s.requireRefused(t, err, `handler "billing"`, name, fix)

	s = newService(t)
	_, err = s.Inbox.Subscriber("billing", sub)
	s.requireRefused(t, err, `handler "billing"`, name, fix)
}
