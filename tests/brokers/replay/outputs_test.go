package replay_test

import (
	"context"
	"strings"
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

// The service stops between a commit and its publishing, the operator counts with a duration, and the outputs have
// derived ids.
func TestAWindowWithUnpublishedAndDerivedOutputs(t *testing.T) {
	t.Parallel()

	onKeyedPresets(t, func(t *testing.T, s *service) {
		s.db.SetDuration(t, "Resend", 300*time.Millisecond)

		view := newPublishingView(t, s)
		deployed, since := time.Now(), mark(t)
		stop := view.run("faulty")

		s.send("view", "a", "b")
		view.history.await("sets", "faulty b")
		view.isDown.Store(true)
		s.send("view", "c")
		view.history.await("view", "faulty c")
		stop()
		view.isDown.Store(false)

		// No answer deletes the unpublished messages, so the service has to publish them.
		s.inbox(s.count(since), 1, "with unpublished messages")
		s.inbox(s.count(since)+" --unfinished delete --yes", 1, "nothing was forgotten")
		quote(t, "Run the service until they are finished")

		stop = view.run("faulty")
		require.Eventually(t, "the outputs to be published", func() bool { return fixture.CountWaiting(t, s.db) == 0 })
		stop()

		// The first damaged row is younger than its transaction, which the comparison with the damage shows.
		quote(t, "Give it the start of the faulty deployment")
		view.history.check("view", "faulty a", "faulty b", "faulty c")
		s.inbox(s.count(view.history.firstTime()), 1, "2 events to forget")

		forgetAfterTheWindowHasMoved(t, s, deployed)
		s.db.Exec(t, "DELETE FROM "+view.history.table+" WHERE account = 'view'")

		quote(t, "take steps 1 to 4 for it as well, with `--source`")
		s.forget(strings.Replace(s.count(since), "view", "adds", 1)+" --source totals", "3 events")
		s.db.Exec(t, "DELETE FROM "+view.history.table+" WHERE account = 'adds'")

		s.rewind(since)
		view.run("corrected")
		s.send("view", "new")
		view.history.await("sets", "corrected new")

		view.history.check("view", "corrected a", "corrected b", "corrected c", "corrected new")
		view.history.check("adds", "corrected a", "corrected b", "corrected c", "corrected new")
		view.history.check("sets", "faulty a", "faulty b", "faulty c", "corrected a", "corrected b", "corrected c", "corrected new")
		require.Equal(t, "collision letters", len(testdb.Dead(t, view.receivers["adds"].Inbox)), 0)
	})
}

// forgetAfterTheWindowHasMoved counts with a duration, and adds the printed flags when that duration misses an event.
func forgetAfterTheWindowHasMoved(t *testing.T, s *service, deployed time.Time) {
	var count, told string

	require.Eventually(t, "a count that is quick enough for its duration", func() bool {
		count = s.count((time.Since(deployed) + 200*time.Millisecond).Round(time.Millisecond).String())
		_, told = s.try(count)

		return strings.Contains(told, "3 events to forget")
	})
	require.Eventually(t, "the window to move", func() bool {
		return !strings.Contains(s.inbox(count, 1, "to forget"), "3 events to forget")
	})
	s.inbox(count+flagsIn(t, told), 0, "3 events forgotten")
}

// publishingView runs under the middleware, and sends each value to two receivers with an inbox: one adds values, and
// one sets them. Each receiver writes to the account with its name.
type publishingView struct {
	service   *service
	history   history
	receivers map[string]*fixture.Service
	isDown    atomic.Bool // the outputs' broker fails
}

func newPublishingView(t *testing.T, s *service) *publishingView {
	v := &publishingView{service: s, history: newHistory(t, s.db), receivers: make(map[string]*fixture.Service)}
	for _, name := range []string{"adds", "sets"} {
		v.receivers[name] = fixture.New(t, s.db, fixture.Consumer(name), fixture.Source("totals"))
	}

	quote(t, "If the receiver sets values, derive the id from the payload too.")

	return v
}

func (v *publishingView) run(version string) (stop func()) {
	s := v.service

	return s.start(func(instance *fixture.Service, router *message.Router, sub message.Subscriber) {
		outputs := fixture.NewPublisher(s.t, instance.Inbox, "totals", running.PublisherFunc(v.deliver))

		router.AddMiddleware(instance.Inbox.Middleware)
		router.AddConsumerHandler("view", s.topic, sub, func(msg *message.Message) error {
			ctx, value := msg.Context(), version+" "+string(msg.Payload)
			event, _ := inbox.EventFromContext(ctx)
			id := inbox.KeyOf(event).String()

			if err := outputs.Publish("adds", message.NewMessageWithContext(ctx, id, []byte(value))); err != nil {
				return err
			}

			if err := outputs.Publish("sets", message.NewMessageWithContext(ctx, id+"/"+value, []byte(value))); err != nil {
				return err
			}

			return v.history.write(ctx, instance, "view", msg.UUID, value)
		})
	})
}

// deliver hands messages to the receiver that has the topic's name.
func (v *publishingView) deliver(topic string, messages ...*message.Message) error {
	if v.isDown.Load() {
		return fixture.ErrBrokerDown
	}

	receiver := v.receivers[topic]

	for _, msg := range messages {
		err := fixture.Handle(receiver.Inbox, message.NewMessage(msg.UUID, msg.Payload), func(ctx context.Context) error {
			return v.history.write(ctx, receiver, topic, msg.UUID, string(msg.Payload))
		})
		if err != nil {
			return err
		}
	}

	return nil
}
