package conformance_test

import (
	"errors"
	"runtime"
	"testing"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPick(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "uses the inbox that was chosen, which handles the event once", func(t *testing.T, db *testdb.DB) {
		one := newInbox(t, db)
		other := newInbox(t, db, inbox.WithTable(db.Schema+".other"))
		w := newWorker(db)
		handler := inbox.Pick(func(msg *message.Message) (*inbox.Inbox, error) {
			if msg.Metadata["tenant"] == "other" {
				return other, nil
			}

			return one, nil
		})(w.handle)

		for _, tenant := range []string{"one", "other", "one", "other"} {
			msg := delivery("e1")
			msg.Metadata["tenant"] = tenant
			_, err := handler(msg)
			require.OK(t, err)
		}

		w.requireRuns(t, 2)

		for _, table := range []string{"inbox", "other"} {
			require.Equal(t, "rows of "+table, db.Count(t, table), 1)
		}
	})

	testdb.ForEach(t, testdb.All, "does not keep an inbox in memory that is no longer used", func(t *testing.T, db *testdb.DB) {
		current := newInbox(t, db)
		gone := weak.Make(current)
		handler := inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return current, nil })(newWorker(db).handle)

		for _, id := range []string{"e1", "e2"} {
			_, err := handler(delivery(id))
			require.OK(t, err)

			current = newInbox(t, db)
		}

		require.Eventually(t, "it is collected", func() bool {
			runtime.GC()

			return gone.Value() == nil
		})
		runtime.KeepAlive(handler)
	})

	t.Run("returns an error that contains the message's id", func(t *testing.T) {
		t.Parallel()

		broken := errors.New("no such tenant")
		never := func(*message.Message) ([]*message.Message, error) {
			t.Error("the handler runs")

			return nil, nil
		}

		for want, fn := range map[string]func(*message.Message) (*inbox.Inbox, error){
			"no such tenant": func(*message.Message) (*inbox.Inbox, error) { return nil, broken },
			"neither":        func(*message.Message) (*inbox.Inbox, error) { return nil, nil },
			"is nil":         nil,
		} {
			_, err := inbox.Pick(fn)(never)(delivery("e1"))
			require.ErrorNames(t, err, "Pick", "e1", want)

			if want == broken.Error() {
				require.ErrorIs(t, err, broken)
			}
		}
	})
}
