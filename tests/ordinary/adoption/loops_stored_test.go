package adoption_test

import (
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The first call lasts until the other events are processed, so they must not wait for its answer.
func TestOneAtATimeLeavesASlowHandlerToItsOptions(t *testing.T) {
	t.Parallel()

	for name, option := range map[string]inbox.SubscriberOption{
		"WithConcurrency":    inbox.WithConcurrency(4),
		"WithHandlerTimeout": inbox.WithHandlerTimeout(time.Second),
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, name, func(t *testing.T, db *testdb.DB) {
			ib, source, router := db.New(t, inbox.WithLogger(fixture.NewLog())), running.NewBroker(), running.NewRouter(t)
			router.AddSubscriberDecorators(inbox.OneAtATime)
			router.AddMiddleware(inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(ib.Middleware))
			router.AddPlugin(ib.Plugin)

			stored, err := ib.Subscriber("mailer", source, option)
			require.OK(t, err)

			var hasHung atomic.Bool

			hangs, release := make(chan struct{}), make(chan struct{})
			defer close(release)

			router.AddConsumerHandler("mailer", "orders", stored, func(msg *message.Message) error {
				if !hasHung.Swap(true) {
					close(hangs)
					<-release
				}

				return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return db.WriteEffect(msg.Context(), tx, msg.UUID) })
			})
			running.Run(t, router)

			source.DeliverIDs(t, "hung")
			require.Await(t, "the hang", hangs)
			source.DeliverIDs(t, "second", "third")
			require.Eventually(t, "the later events", func() bool { return db.Effects(t)["second"]+db.Effects(t)["third"] == 2 })
		})
	}
}
