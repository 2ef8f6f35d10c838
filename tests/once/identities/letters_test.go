package identities_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var collisionModes = []string{"middleware", "store on failure", "store first"}

// place has n events handled.
func (s *collidingService) place(t *testing.T, n int) {
	t.Helper()

	s.broker.Deliver(t, sameIDs(n, "placed")...)
	require.Eventually(t, "the events are processed", func() bool {
		return len(testdb.Entries(t, s.Inbox, inbox.Filter{State: inbox.StateProcessed})) == n && s.handled.Load() == int64(n)
	})
}

// collide has an event handled, delivers another payload under its id twice, and returns the letter.
func (s *collidingService) collide(t *testing.T) inbox.Entry {
	t.Helper()

	s.place(t, 1)
	s.broker.Deliver(t, sameIDs(1, "paid", "paid")...)

	dead := testdb.Dead(t, s)
	require.Equal(t, "dead letters", len(dead), 1)
	require.Equal(t, "Collision", dead[0].Collision, true)
	require.Equal(t, "payload", string(dead[0].Message.Payload), "paid")

	return dead[0]
}

func (s *collidingService) requireCounts(t *testing.T, dead, collisions int64) {
	t.Helper()

	stats, err := s.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "dead letters, collision letters",
		[]int64{stats.Consumers[0].Dead, stats.Consumers[0].Collisions}, []int64{dead, collisions})
}

func orderKey(id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: id})
}

func TestACollisionLetter(t *testing.T) {
	t.Parallel()

	for _, mode := range []string{"store on failure", "store first"} {
		testdb.ForEachDialect(t, mode+": runs only on request, and is ordinary once it has failed", func(t *testing.T, db *testdb.DB) {
			s := newColliding(t, db).start(t, mode)
			letter := s.collide(t)
			s.requireCounts(t, 0, 1)

			requeued, err := s.Requeue(t.Context(), letter.Key)
			require.OK(t, err)
			require.Equal(t, "letters that Requeue has requeued", requeued, 0)
			require.Equal(t, "the log says so", strings.Contains(fmt.Sprint(s.logger.Captured()), "not requeued collision letters"), true)

			s.rejects.Store(true)
			requeued, err = s.RequeueCollisions(t.Context(), letter.Key)
			require.OK(t, err)
			require.Equal(t, "requeued collision letters", requeued, 1)
			require.Eventually(t, "the letter fails", func() bool { return s.dead.Load() == 1 })
			s.requireCounts(t, 1, 0)

			s.rejects.Store(false)
			requeued, err = s.RequeueCollisions(t.Context(), letter.Key)
			require.OK(t, err)
			require.Equal(t, "ordinary letters that RequeueCollisions has requeued", requeued, 0)

			_, err = s.Requeue(t.Context(), letter.Key)
			require.OK(t, err)
			require.Eventually(t, "both events are handled", func() bool { return s.handled.Load() == 2 })
		})
	}

	testdb.ForEachDialect(t, "runs after an edit", func(t *testing.T, db *testdb.DB) {
		s := newColliding(t, db).start(t, "store on failure")
		letter := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{s.collide(t).Key}})[0]

		require.OK(t, s.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("paid in full")))
		require.Eventually(t, "both events are handled", func() bool { return s.handled.Load() == 2 })
	})

	testdb.ForEachDialect(t, "of the middleware alone needs a new id", func(t *testing.T, db *testdb.DB) {
		s := newColliding(t, db).start(t, "middleware")
		letter := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{s.collide(t).Key}})[0]

		_, refusal := s.RequeueCollisions(t.Context(), letter.Key)
		for _, err := range []error{refusal, s.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("paid in full"))} {
			require.Equal(t, fmt.Sprint(err, " names the route"),
				strings.Contains(fmt.Sprint(err), "publish the payload under a new id, and discard the letter"), true)
		}

		s.requireCounts(t, 0, 1)
		s.broker.Deliver(t, message.NewMessage("a new id", letter.Message.Payload))
		require.Equal(t, "handled events", s.handled.Load(), 2)

		_, err := s.Discard(t.Context(), letter.Key)
		require.OK(t, err)
		s.broker.Deliver(t, sameIDs(1, "paid")...)
		require.Equal(t, "dead letters after a redelivery", len(testdb.Dead(t, s)), 0)
	})

	testdb.ForEachDialect(t, "of the middleware runs once the consumer has a subscriber", func(t *testing.T, db *testdb.DB) {
		letter := newColliding(t, db).start(t, "middleware").collide(t)
		s := newColliding(t, db).start(t, "store on failure")

		_, err := s.RequeueCollisions(t.Context(), letter.Key)
		require.OK(t, err)
		require.Eventually(t, "the letter is handled", func() bool { return s.handled.Load() == 1 })
	})
}

func TestAMessageWithALetterUnderItsFormerIdentityGetsNoSecondLetter(t *testing.T) {
	t.Parallel()

	wasOrders := inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Source = "orders"

		return ev, true
	})

	for _, mode := range collisionModes {
		testdb.ForEachDialect(t, mode, func(t *testing.T, db *testdb.DB) {
			letter := newColliding(t, db).start(t, mode).collide(t)
			s := newColliding(t, db, fixture.Source("shop.orders"), wasOrders).start(t, mode)

			s.broker.Deliver(t, sameIDs(1, "paid")...)
			require.Equal(t, "letters while the first letter waits", len(testdb.Dead(t, s)), 1)

			_, err := s.Discard(t.Context(), letter.Key)
			require.OK(t, err)
			s.broker.Deliver(t, sameIDs(1, "paid", "shipped")...)

			letters := testdb.Dead(t, s)
			require.Equal(t, "letters after the decision", len(letters), 1)
			require.Equal(t, "payload", string(letters[0].Message.Payload), "shipped")
		})
	}
}

func TestAFormerLetterThatIsPublishedUnderANewIDIsKept(t *testing.T) {
	t.Parallel()

	wasFirstID := inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.ID = "e0"

		return ev, true
	})

	db := testdb.OpenWithEffects(t, testdb.Default())
	letter := newColliding(t, db).start(t, "middleware").collide(t)
	s := newColliding(t, db, wasFirstID).start(t, "middleware")

	_, err := s.Discard(t.Context(), letter.Key)
	require.OK(t, err)

	s.broker.Deliver(t, message.NewMessage("a new id", letter.Message.Payload))
	require.Equal(t, "letters", len(testdb.Dead(t, s)), 1)
}

func TestAMessageWhoseLetterCannotBeStoredIsNacked(t *testing.T) {
	t.Parallel()

	for _, mode := range collisionModes {
		db := testdb.OpenWithEffects(t, testdb.SQLite)
		s := newColliding(t, db).start(t, mode)
		s.place(t, 1)
		db.Exec(t, `CREATE TRIGGER refuse BEFORE INSERT ON inbox_payloads
			WHEN EXISTS (SELECT 1 FROM inbox WHERE key = NEW.key AND consumer = 'billing') -- spares the probe for an outage
			BEGIN SELECT RAISE(ABORT, 'refused'); END`)

		msg := message.NewMessage("e0", []byte("paid"))
		s.broker <- msg
		require.Await(t, "the nack under "+mode, msg.Nacked())

		db.Exec(t, "DROP TRIGGER refuse")
		s.broker.Deliver(t, msg.Copy())
		s.requireCounts(t, 0, 1)
	}
}

func TestWithoutCollisionDeadLetters(t *testing.T) {
	t.Parallel()

	without := inbox.WithoutCollisionDeadLetters

	for name, c := range map[string]struct {
		options []inbox.Option
		letters int
	}{
		"all sources":    {[]inbox.Option{without()}, 0},
		"several calls":  {[]inbox.Option{without("orders"), without("stripe")}, 0},
		"another source": {[]inbox.Option{without("stripe")}, 1},
	} {
		for _, mode := range collisionModes {
			t.Run(name+", "+mode, func(t *testing.T) {
				t.Parallel()

				s := newColliding(t, testdb.OpenWithEffects(t, testdb.SQLite), c.options...).start(t, mode)
				s.place(t, 1)
				s.broker.Deliver(t, sameIDs(1, "paid")...)
				require.Equal(t, "dead letters", len(testdb.Dead(t, s)), c.letters)
				require.Equal(t, "reported collisions", s.collisions.Load(), 1)
			})
		}
	}
}

func TestTheRecipeForStripeLeavesNoLetter(t *testing.T) {
	t.Parallel()

	db, broker, router := testdb.OpenWithEffects(t, testdb.SQLite), running.NewBroker(), running.NewRouter(t)
	s := newColliding(t, db, inbox.WithKnownProducers(), inbox.WithoutCollisionDeadLetters("/stripe"))

	_, err := s.AddConsumerHandler(router, "billing", "/stripe", broker, func(*message.Message) error { return nil }, inbox.WithoutOrder())
	require.OK(t, err)
	running.Run(t, router)

	for _, pending := range []int{2, 1} {
		const body = `{"id":"evt_1","object":"event","type":"invoice.paid","api_version":"2024-06-20","livemode":false,"pending_webhooks":%d}`

		broker.Deliver(t, message.NewMessage("", fmt.Appendf(nil, body, pending)))
	}

	require.Equal(t, "handled, collisions", []int64{s.handled.Load(), s.collisions.Load()}, []int64{1, 1})
	require.Equal(t, "dead letters", len(testdb.Dead(t, s)), 0)
}

func TestAResendOfAnErasedEventIsNotKept(t *testing.T) {
	t.Parallel()

	for _, mode := range collisionModes {
		testdb.ForEachDialect(t, mode+": before, during and after the erasure", func(t *testing.T, db *testdb.DB) {
			const n = 25

			s := newColliding(t, db).start(t, mode)
			s.place(t, n)
			s.broker.Deliver(t, sameIDs(1, "resent before")...)

			for _, resend := range sameIDs(n, "resent meanwhile") {
				var (
					erasure sync.WaitGroup
					err     error
				)

				key := orderKey(resend.UUID)
				erasure.Go(func() { _, err = s.Erase(t.Context(), key) })
				s.broker.Deliver(t, resend)
				erasure.Wait()
				require.OK(t, err)
			}

			s.broker.Deliver(t, sameIDs(n, "resent afterwards")...)
			require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		})
	}
}
