package remedies_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// clientTimeout is the default timeout of a client, which applies only to a context without a deadline.
const clientTimeout = 100 * time.Millisecond

// kiota-http-go PR 71
func TestAClientThatDropsItsOwnTimeout(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats", "postgres") {
		return
	}

	engines := []testdb.Engine{testdb.PQ, testdb.MySQL} // SQLite has no WithTxTimeout

	followInBothWirings(t, []remedy{{
		name:     "with jetstream",
		sections: []string{"docs/wiring.md#the-two-timeouts"},
		engines:  engines,
		run:      func(t *testing.T, s *shop) string { return chargeBesideAHungCall(t, s, hungJetStream(t)) },
		problem:  "map[]",
		want:     "map[0:1]",
	}, {
		name:     "with GORM",
		sections: []string{"docs/wiring.md#the-two-timeouts"},
		engines:  engines,
		run:      func(t *testing.T, s *shop) string { return chargeBesideAHungCall(t, s, hungGORM(t)) },
		problem:  "map[]",
		want:     "map[0:1]",
	}})
}

// chargeBesideAHungCall has an optional call, whose error the handler only logs.
func chargeBesideAHungCall(t *testing.T, s *shop, call func(context.Context) error) string {
	require.ErrorIs(t, call(t.Context()), context.DeadlineExceeded) // without the inbox, the client gives up by itself

	s.openForASlowCall()
	s.startCalm(func(msg *message.Message) error {
		ctx := msg.Context()

		if s.follows {
			var cancel context.CancelFunc

			ctx, cancel = context.WithTimeout(ctx, clientTimeout)
			defer cancel()
		}

		_ = call(ctx)

		return s.charge(msg)
	})
	s.deliverOnce(newOrder(0))

	return fmt.Sprint(s.db.Effects(t))
}

// hungJetStream publishes to a subject whose subscriber never answers.
func hungJetStream(t *testing.T) func(context.Context) error {
	conn, err := nats.Connect(servers.Addr(t, "nats"), watermillnats.Patiently...)
	require.OK(t, err)
	t.Cleanup(conn.Close)

	subject := "hung-" + watermill.NewShortUUID()
	_, err = conn.SubscribeSync(subject)
	require.OK(t, err)

	client, err := jetstream.New(conn, jetstream.WithDefaultTimeout(clientTimeout))
	require.OK(t, err)

	return func(ctx context.Context) error {
		_, err := client.Publish(ctx, subject, nil)

		return err
	}
}

// hungGORM waits for a lock in another database.
func hungGORM(t *testing.T) func(context.Context) error {
	other := testdb.OpenWithEffects(t, testdb.PGX)
	orm := openGORM(t, other.Engine, other.DB, &gorm.Config{DefaultContextTimeout: clientTimeout})

	other.Hold(t, "LOCK TABLE "+other.Table("effects"))

	return func(ctx context.Context) error {
		return orm.WithContext(ctx).Exec("DELETE FROM " + other.Table("effects")).Error
	}
}
