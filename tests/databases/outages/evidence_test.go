package outages_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type httpError struct{ status int }

func (e httpError) Error() string { return fmt.Sprint("status ", e.status) }
func (e httpError) Code() int     { return e.status }

func raising(state string) string {
	return `DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '` + state + `'; END $$`
}

// PostgREST 3673
func TestAHandlersErrorCodeHurtsOnlyItsMessage(t *testing.T) {
	t.Parallel()

	const good, bad, attempts = 20, 2, 3

	executing := func(statement string) message.NoPublishHandlerFunc {
		return func(msg *message.Message) error { return execInTx(msg, statement) }
	}
	second := testdb.Open(t, testdb.PGX)

	for name, tt := range map[string]struct {
		engine testdb.Engine
		fail   message.NoPublishHandlerFunc
		calls  int64 // for each bad event
	}{
		"a foreign server is gone":        {testdb.PQ, executing(raising("08001")), attempts},
		"temporary files fill a disk":     {testdb.PGX, executing(raising("53100")), attempts},
		"a serialization failure remains": {testdb.PGX, executing(raising("40001")), 11 * attempts},
		"a remote MySQL is read-only":     {testdb.MySQL, executing("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1290"), attempts},
		"an error has SQLite's full code": {testdb.SQLite, func(*message.Message) error { return httpError{13} }, attempts},
		"an error has SQLite's busy code": {testdb.SQLite, func(*message.Message) error { return httpError{5} }, attempts},
		"a second database shuts down": {testdb.PQ, func(msg *message.Message) error {
			_, err := second.ExecContext(msg.Context(), raising("57P01"))

			return err
		}, attempts},
		"the handler rejects the event": {testdb.PQ, func(msg *message.Message) error {
			return inbox.Reject(msg.Context(), execInTx(msg, raising("08001")))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, tt.engine)

			var calls, dead atomic.Int64

			s := newService(t, db, inbox.WithHooks(inbox.Hooks{Dead: func(context.Context, inbox.Event, error) { dead.Add(1) }}))
			s.handler = func(msg *message.Message) error {
				if !strings.HasPrefix(msg.UUID, "bad") {
					return nil
				}

				calls.Add(1)

				return tt.fail(msg)
			}

			broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
			s.run(t, s.storing(t, broker, inbox.WithStoreOnFailure(), inbox.WithMaxAttempts(attempts),
				inbox.WithBackoff(time.Millisecond, time.Millisecond)))

			go func() { // one message at a time, as on a partition
				for _, id := range append([]string{"bad1", "bad2"}, running.Numbered("e%d", good)...) {
					_ = broker.Publish(s.topic, message.NewMessage(id, nil))
				}
			}()

			require.Eventually(t, "all events are handled or dead", func() bool { return s.effects(t) == good && dead.Load() == bad })
			require.Equal(t, "calls for bad events", calls.Load(), bad*tt.calls)
			require.Equal(t, "outages in the log", s.Log.Count(away), 0)
		})
	}
}

// requireHeld checks that messages are neither acked nor nacked between the calls of begin and end, and are handled afterwards.
func requireHeld(t *testing.T, db *testdb.DB, stores bool, cause string, begin, end func()) {
	t.Helper()

	s := newService(t, db)
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)

	var sub message.Subscriber = broker
	if stores {
		sub = s.storing(t, broker)
	}

	s.run(t, sub)
	begin()
	clients.Publish(t, broker, s.topic, running.Numbered("e%d", 5)...)
	require.Eventually(t, "the log names the cause", func() bool { return s.Log.Count(cause) > 0 })
	require.ErrorNames(t, s.Inbox.Ready(t.Context()), cause)

	stats, err := s.Inbox.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "outage in the statistics", stats.Outage, true)
	end()
	require.Eventually(t, "everything is handled", func() bool { return s.effects(t) == 5 })
	require.Equal(t, "nacks", s.Log.Count("Handler returned error")+s.Log.Count("nacks"), 0)
	require.OK(t, s.Inbox.Ready(t.Context()))
	require.Equal(t, "records, of which probes leave none", db.Count(t, "inbox"), 5)
}

func TestMessagesAreHeldWhileEveryWriteFailsWithAnUnknownCode(t *testing.T) {
	t.Parallel()

	for table, stores := range map[string]bool{"inbox": false, "inbox_payloads": true} {
		testdb.ForEach(t, testdb.All, table, func(t *testing.T, db *testdb.DB) {
			trigger := "CREATE TRIGGER obstacle BEFORE INSERT ON " + table + " FOR EACH ROW "
			statements := map[inbox.Dialect][2]string{
				inbox.SQLite: {trigger + "BEGIN SELECT RAISE(ABORT, 'obstacle'); END", "DROP TRIGGER obstacle"},
				inbox.MySQL:  {trigger + "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'obstacle'", "DROP TRIGGER obstacle"},
				inbox.Postgres: {
					"ALTER TABLE " + db.Table(table) + " ADD CONSTRAINT obstacle CHECK (false)",
					"ALTER TABLE " + db.Table(table) + " DROP CONSTRAINT obstacle",
				},
			}[db.Engine.Dialect]

			requireHeld(t, db, stores, "obstacle", func() { db.Exec(t, statements[0]) }, func() { db.Exec(t, statements[1]) })
		})
	}
}
