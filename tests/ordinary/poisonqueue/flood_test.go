package poisonqueue_test

import (
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The bubble's clock advances only while the service waits, so the 100th call shows how far apart the calls are.
func TestAnEventThatAlwaysFailsDoesNotFloodTheDatabase(t *testing.T) {
	t.Parallel()

	for name, fail := range map[string]func(*sql.DB, *message.Message) error{
		"with an error": func(*sql.DB, *message.Message) error { return errors.New("malformed") },
		"with a panic":  func(*sql.DB, *message.Message) error { panic("malformed") },
		"with a nack":   func(_ *sql.DB, msg *message.Message) error { msg.Nack(); return nil },
		"in BeginTx": func(db *sql.DB, msg *message.Message) error {
			_, err := db.BeginTx(msg.Context(), &sql.TxOptions{Isolation: sql.LevelLinearizable})

			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				s := fixture.New(t, testdb.Open(t, testdb.SQLite))
				channel, hundredth := gochannel.NewGoChannel(gochannel.Config{}, nil), make(chan time.Time, 1)

				router, err := message.NewRouter(message.RouterConfig{}, nil)
				require.OK(t, err)

				var calls atomic.Int32

				router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
				router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
					if calls.Add(1) < 100 {
						return fail(s.Inbox.DB(), msg)
					}

					hundredth <- time.Now()

					return nil
				})
				running.Run(t, router)

				began := time.Now()

				require.OK(t, channel.Publish("orders", message.NewMessage("e1", nil)))

				took := require.Await(t, "the 100th call", hundredth).Sub(began)
				require.Equal(t, "100 calls take over 10 s", took > 10*time.Second, true)
			})
		})
	}
}
