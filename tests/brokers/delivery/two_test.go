package delivery

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The two handlers of the README, each with a queue or group of its own.
func TestTwoHandlersOfATopicBothGetEveryEvent(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)

		mailing := f.route
		mailing.Group = "mailer_" + f.Topic
		mailing.initialize(t)

		f.publish(t, 20)

		charges, err := f.subscriber(f.log)
		require.OK(t, err)

		defer mustClose(t, charges)

		mails, err := mailing.subscriber(f.log)
		require.OK(t, err)

		defer mustClose(t, mails)

		stored, err := f.inbox.Subscriber("mailer", mails)
		require.OK(t, err)

		defer mustClose(t, stored)

		router := message.NewDefaultRouter(f.log)

		router.AddMiddleware(f.inbox.Middleware)
		router.AddConsumerHandler("billing", f.Topic, charges, func(msg *message.Message) error { return record(f.db, msg) })
		router.AddConsumerHandler("mailer", f.Topic, stored, func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
				return f.db.WriteEffect(msg.Context(), tx, "mail for "+string(msg.Payload))
			})
		})

		stop := running.Run(t, router)

		f.awaitEffects(t, 40)
		stop()

		var want []string
		for _, event := range f.events {
			want = append(want, event, "mail for "+event)
		}

		f.db.RequireOnce(t, want...)
	})
}
