package ordinary_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func bookEvent(ctx context.Context, in *instance, _ int) error {
	return in.repo.exec(ctx, in.repo, bookFive)
}

func TestTimeoutBeforeTheInbox(t *testing.T) {
	t.Parallel()

	const warning = "Timeout in front of it"

	compare(t, comparison{
		name: "is named at the first event", engines: testdb.All,
		run: func(t *testing.T, s *service) {
			s.timeout = 0
			s.before = func(*instance) message.HandlerMiddleware { return middleware.Timeout(require.Patience) }
			s.start(t, bookEvent).deliver(t, 1, 1)
		},
		rows: movements, want: outcome{Rows: []string{"1"}}, warnings: []string{warning},
	})

	runAddHandler := func(t *testing.T, s *service, opts ...inbox.SubscriberOption) {
		in := s.newInstance(t)
		_, err := in.inbox.AddConsumerHandler(in.router, "billing", "orders", in.orders, func(msg *message.Message) error {
			return bookEvent(msg.Context(), in, 0)
		}, opts...)
		require.OK(t, err)

		running.Run(t, in.router)
		in.deliver(t, 1, 1)
	}

	testdb.ForEach(t, testdb.All, "is named under AddHandler on the README's router", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, adopted)
		runAddHandler(t, s)
		s.log.RequireWarnings(t, warning)
	})

	testdb.ForEach(t, testdb.All, "is replaced by WithHandlerTimeout", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, adopted)
		s.timeout = 0
		runAddHandler(t, s, inbox.WithHandlerTimeout(require.Patience))
		s.log.RequireWarnings(t)
	})
}

func TestHandlerThatWritesAndPublishes(t *testing.T) {
	t.Parallel()

	want := outcome{Rows: []string{"1"}, Messages: []string{"invoice"}}

	compare(t, comparison{
		name: "is warned of a repository on the pool", engines: testdb.Servers,
		run: func(t *testing.T, s *service) {
			s.timeout = 0 // Timeout hides the statement
			s.start(t, func(ctx context.Context, in *instance, _ int) error {
				return errors.Join(s.pool.exec(ctx, s.pool, bookFive), in.publish(ctx, "invoice"))
			}).deliver(t, 1, 1)
		},
		rows: movements, want: want, warnings: []string{"pool-write"},
	})

	compare(t, comparison{
		name: "is not warned of a repository on ib.DB", engines: testdb.All,
		run: func(t *testing.T, s *service) {
			s.timeout = 0
			s.start(t, func(ctx context.Context, in *instance, event int) error {
				return errors.Join(in.publish(ctx, "invoice"), bookEvent(ctx, in, event))
			}).deliver(t, 1, 1)
		},
		rows: movements, want: want,
	})
}
