package onfailure_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTwoHandlersForManyMessagesOnOneTopic(t *testing.T) {
	t.Parallel()

	const messages = 60

	for name, plain := range map[string]bool{"under the middleware": false, "without it": true} {
		testdb.ForEachDialect(t, "each get every stored message once, "+name, withStation(func(t *testing.T, s *station) {
			ib := s.New(t, inbox.WithBatching(messages))

			router := running.NewRouter(t)

			if !plain {
				router.AddMiddleware(ib.Middleware)
			}

			for _, consumer := range []string{billing, "audit"} {
				sub, err := ib.Subscriber(consumer, s.broker, inbox.WithConcurrency(messages))
				require.OK(t, err)

				router.AddConsumerHandler(consumer, orders, sub, inbox.Batch(func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
					for _, msg := range msgs {
						ev, _ := inbox.EventFromContext(msg.Context())
						if err := s.WriteEffect(ctx, tx, ev.Consumer+" "+ev.ID); err != nil {
							return err
						}
					}

					return nil
				}))
			}

			running.Run(t, router)

			var (
				deliveries sync.WaitGroup
				want       []string
			)

			for n := range messages {
				id := watermill.NewUUID()
				want = append(want, billing+" "+id, "audit "+id)

				deliveries.Go(func() { s.deliver(t, id) })

				if n%3 == 0 {
					deliveries.Go(func() { s.deliver(t, id) })
				}
			}

			deliveries.Wait()
			s.AwaitOnce(t, want...)
		}))
	}
}
