package upgrades_test

import (
	"path/filepath"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/released"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows the changelog's steps for WithMaxAttempts as an option of New.
func TestTheDeadLettersOfAMiddleware(t *testing.T) {
	t.Parallel()

	binary := filepath.Join(buildDir, "attempts")
	require.OK(t, released.Build(t.Context(), "c45d0b84", "tests/databases/upgrades/testdata/attempts", binary))

	testdb.ForEach(t, publishingEngines, "are handled under their topics", func(t *testing.T, db *testdb.DB) {
		released.Launch(t, binary, db, "-table", db.Inbox()).Stop(t)

		ib := db.New(t, fixture.Consumer("billing"))
		charge := func(msg *message.Message) error { return db.WriteEffect(msg.Context(), ib.DB(), msg.UUID) }

		consume := func(topic string, sub message.Subscriber) {
			router := running.NewRouter(t)
			_, err := ib.AddConsumerHandler(router, "billing", topic, sub, charge, inbox.WithMaxAttempts(1))
			require.OK(t, err)
			running.Run(t, router)
		}

		for _, letter := range testdb.AwaitDead(t, ib, 2) {
			_, err := ib.Requeue(t.Context(), letter.Key)
			require.OK(t, err)
		}

		consume("orders", running.NewBroker())
		db.AwaitEffects(t, "routed")

		consume("", gochannel.NewGoChannel(gochannel.Config{}, nil))
		db.AwaitOnce(t, "routed", "looped")
	})
}
