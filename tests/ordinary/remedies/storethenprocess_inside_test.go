package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The careless services have only the first change, PlainOnly.
func TestAMiddlewareBesideASlowHandler(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "that begins a transaction",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      insideMiddleware{kind: beginsATransaction}.run,
		problem:  "map[plain:1], 0 outputs, 1 dead letters",
		want:     "map[plain:1 slow:1], 0 outputs, 0 dead letters",
	}, {
		name:     "that publishes collected events",
		sections: []string{"docs/wiring.md#a-middleware-beside-a-slow-handler"},
		run:      insideMiddleware{kind: publishesCollected}.run,
		problem:  "map[plain:1 slow:1], 1 outputs, 0 dead letters",
		want:     "map[plain:1 slow:1], 2 outputs, 0 dead letters",
	}, {
		name:     "that sets a tenant",
		sections: []string{"docs/wiring.md#a-middleware-beside-a-slow-handler"},
		engines:  testdb.Postgres, // tenants.md sets a tenant only there
		run:      insideMiddleware{kind: setsATenant}.run,
		problem:  "map[plain:1], 0 outputs, 0 dead letters",
		want:     "map[plain:1 slow:1], 0 outputs, 0 dead letters",
	}, {
		name:     "behind the handler's own ib.Middleware",
		sections: []string{"docs/wiring.md#a-middleware-beside-a-slow-handler"},
		run:      insideMiddleware{kind: publishesCollected, hasOwnTx: true}.run,
		problem:  "map[plain:1 slow:1], 1 outputs, 0 dead letters",
		want:     "map[plain:1 slow:1], 2 outputs, 0 dead letters",
	}})
}

// insideKind returns a middleware, and the handler's write that depends on it.
type insideKind func(s *shop) (m message.HandlerMiddleware, write func(ctx context.Context, effect string) error)

type insideKey struct{}

// withInsideValue calls h with a value in the message's context.
func withInsideValue[T any](h message.HandlerFunc, msg *message.Message, value T) error {
	defer msg.SetContext(msg.Context())
	msg.SetContext(context.WithValue(msg.Context(), insideKey{}, value))

	return errorOf(h(msg))
}

func errorOf[T any](_ T, err error) error { return err }

func beginsATransaction(s *shop) (message.HandlerMiddleware, func(context.Context, string) error) {
	m := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			return nil, s.inLayersTx(msg.Context(), nil, func(tx *sql.Tx) error { return withInsideValue(h, msg, tx) })
		}
	}

	return m, func(ctx context.Context, effect string) error {
		tx, ok := ctx.Value(insideKey{}).(*sql.Tx)
		if !ok {
			return errors.New("no transaction")
		}

		return s.pool.WriteEffect(ctx, tx, effect)
	}
}

func publishesCollected(s *shop) (message.HandlerMiddleware, func(context.Context, string) error) {
	m := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			var collected []*message.Message
			if err := withInsideValue(h, msg, &collected); err != nil {
				return nil, err
			}

			return nil, s.events.Publish("collected", collected...)
		}
	}

	return m, func(ctx context.Context, effect string) error {
		if collected, ok := ctx.Value(insideKey{}).(*[]*message.Message); ok {
			*collected = append(*collected, message.NewMessageWithContext(ctx, watermill.NewULID(), nil))
		}

		return s.write(ctx, effect)
	}
}

const hasTenant = "current_setting('app.tenant', true) = 'acme'"

func setsATenant(s *shop) (message.HandlerMiddleware, func(context.Context, string) error) {
	m := running.Before(func(msg *message.Message) error { return s.exec(msg.Context(), "SET LOCAL app.tenant = 'acme'") })

	return m, func(ctx context.Context, effect string) error {
		return s.exec(ctx, "INSERT INTO "+s.db.Table("effects")+" (event) SELECT $1 WHERE "+hasTenant, effect)
	}
}

// insideMiddleware has a plain handler and a slow handler. The first attempt of the slow handler fails after its write.
type insideMiddleware struct {
	kind     insideKind
	hasOwnTx bool // the slow handler has its own ib.Middleware
}

func (c insideMiddleware) run(t *testing.T, s *shop) string {
	s.openForSlowHandler()

	m, write := c.kind(s)
	s.middlewares = slices.Insert(s.middlewares, 2, middleware.Recoverer)
	s.middlewares = append(s.middlewares, middleware.CorrelationID, inbox.PlainOnly(m))

	save := func(msg *message.Message) ([]*message.Message, error) {
		return nil, errors.Join(write(msg.Context(), "slow"), s.failOnce(msg))
	}

	slow := s.addSlowHandler(func(msg *message.Message) error {
		switch {
		case c.hasOwnTx:
			return errorOf(save(msg))
		case s.follows:
			s.requireNoTenant(msg.Context())

			return saveInTx(msg, m, save)
		default:
			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return errorOf(save(msg)) })
		}
	})

	switch {
	case c.hasOwnTx && s.follows:
		slow.AddMiddleware(s.ib.Middleware, m)
	case c.hasOwnTx:
		slow.AddMiddleware(s.ib.Middleware)
	}

	plain := running.NewBroker()
	s.router.AddConsumerHandler("plain", "parcels", plain, func(msg *message.Message) error { return write(msg.Context(), "plain") })
	stop := s.run()

	plain.Deliver(t, newOrder(0))
	s.deliver(newOrder(1))
	s.awaitNothingUnfinished()
	stop()

	return fmt.Sprint(s.db.Effects(t), ", ", s.broker.Distinct("collected"), " outputs, ", len(testdb.Dead(t, s.ib)), " dead letters")
}

func (s *shop) requireNoTenant(ctx context.Context) {
	if s.db.Engine.Dialect != inbox.Postgres {
		return
	}

	var isSet sql.NullBool
	if err := s.repo.QueryRowContext(ctx, "SELECT "+hasTenant).Scan(&isSet); err != nil || isSet.Bool {
		s.t.Errorf("a read before InTx has a tenant: %t, %v", isSet.Bool, err)
	}
}
