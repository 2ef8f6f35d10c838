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
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The bubble's clock advances only while the service waits, so the 100th call shows how far apart the calls are.
func TestAnEventThatAlwaysFailsDoesNotFloodTheDatabase(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		engine testdb.Engine
		least  time.Duration
		fail   func(*sql.DB, *message.Message) error
	}{
		"with an error": {testdb.SQLite, 10 * time.Second, func(*sql.DB, *message.Message) error { return errors.New("malformed") }},
		"with a panic":  {testdb.SQLite, 10 * time.Second, func(*sql.DB, *message.Message) error { panic("malformed") }},
		"with a nack":   {testdb.SQLite, 10 * time.Second, func(_ *sql.DB, msg *message.Message) error { msg.Nack(); return nil }},
		"in BeginTx":    {testdb.PGX, 90 * time.Minute, beginSerializable}, // a refusal; SQLite grants every level
	} {
		if c.engine.Dialect == inbox.Postgres && !servers.Included(t, "postgres") {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := testdb.Open(t, c.engine)

			synctest.Test(t, func(t *testing.T) {
				s := fixture.New(t, testdb.Reopen(t, c.engine, db.DSN, db.Schema)) // a pool that lives in the bubble
				channel, hundredth := gochannel.NewGoChannel(gochannel.Config{}, nil), make(chan time.Time, 1)

				router, err := message.NewRouter(message.RouterConfig{}, nil)
				require.OK(t, err)

				var calls atomic.Int32

				router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
				router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
					if calls.Add(1) < 100 {
						return c.fail(s.Inbox.DB(), msg)
					}

					hundredth <- time.Now()

					return nil
				})
				running.Run(t, router)

				began := time.Now()

				require.OK(t, channel.Publish("orders", message.NewMessage("e1", nil)))

				took := (<-hundredth).Sub(began)
				require.Equal(t, "100 calls take over "+c.least.String(), took > c.least, true)
			})
		})
	}
}

func beginSerializable(db *sql.DB, msg *message.Message) error {
	tx, err := db.BeginTx(msg.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
	if err != nil {
		return err
	}

	return tx.Commit()
}
