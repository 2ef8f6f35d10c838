package cli_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// recipe is the situation that a section of the guide is about, and what its commands print.
type recipe struct {
	postgres bool // SQLite has nothing of the kind
	fullRun  bool // it needs pg_dump or MariaDB
	happened func(t testing.TB, db *testdb.DB) *scene
	archived func(t testing.TB, s *scene) // what is in the bucket
	told     []string
	after    func(t testing.TB, s *scene)
}

// scene is a station, with values for the names that the guide uses.
type scene struct {
	*station
	key, bucket string
	moved       string // the DSN of another database
	moving      *movingService
	meanwhile   func(t testing.TB) // what people do who do not type commands
}

// shownElsewhere has the sections without commands or with those of a broker, and the tests that do what they say.
var shownElsewhere = map[string]string{
	"Failover":                "tests/operating/cli/recipes_test.go requireReplayed",
	"On Kafka":                "tests/brokers/replay/brokers_test.go openKafka",
	"On JetStream":            "tests/brokers/replay/brokers_test.go openStream",
	"InboxDuplicatesJumping":  "_examples/monitoring/monitoring_test.go TestEveryAlertFires",
	"InboxSubscriberNotReady": "_examples/monitoring/monitoring_test.go TestEveryAlertFires",
	"InboxRetentionTooShort":  "_examples/monitoring/monitoring_test.go TestEveryAlertFires",
}

var recipes = map[string]recipe{
	"First look": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			s := withDeadLetters(t, db)
			s.store(t, "e2")

			return s
		},
		told: []string{"billing", keyOf("e2"), "no such customer"},
	},
	"Dead letters, from list to requeue": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			return withHandler(t, db, 3)
		},
		told: []string{
			"no such customer", "secret payload of e1", "1 requeued", "2 dead letters match", "2 requeued", "state         processed",
		},
	},
	"InboxKeysBlocked": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			return withHandler(t, db, 1, inbox.WithOrderingKey(func(*message.Message) string { return "order" }), inbox.WithStrictOrder())
		},
		told: []string{"billing has 1 blocked ordering key", "blocks its ordering key", "1 requeued"},
	},
	"InboxRefusedLettersStay": {happened: withRefusedEvent, told: []string{"KEY", "secret payload of e1"}},
	"An erasure request":      {happened: withOldEvent, told: []string{"KEY", "1 erased"}},
	"InboxDatabaseNotReached": {happened: withNothing, told: []string{"No unfinished events"}},
	"InboxEventsUnprocessed": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			s := withNothing(t, db)
			s.store(t, "e1")

			return s
		},
		told: []string{"billing", "KEY", "state         received"},
	},
	"InboxMessagesUnpublished": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			s := newSender(t, db)
			s.fail(t, "e1")

			return &scene{station: s.station, key: keyOf("e1")}
		},
		told: []string{"wait to be published", "KEY", "to topic invoices of publisher events"},
		after: func(t testing.TB, s *scene) {
			t.Helper()
			require.Contains(t, s.shell(t, "inbox discard KEY"), "1 discarded")
		},
	},
	"InboxConsumerPaused": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			s := withNothing(t, db)
			require.OK(t, s.ib.Pause(t.Context(), "billing"))

			return s
		},
		told: []string{"billing is paused", "resumed"},
	},
	"InboxUpkeepNotRunning": {happened: withOldEvent, told: []string{"Upkeep has never run"}},
	"InboxUpkeepFailing": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			return withUpkeep(t, withOldEvent(t, db), inbox.WithArchive(func(context.Context, []inbox.Entry) error {
				return errors.New("the bucket refuses")
			}))
		},
		told: []string{"the bucket refuses"},
	},
	"InboxPurgeNotRunning": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			return withUpkeep(t, withOldEvent(t, db))
		},
		told: []string{"purge"},
	},
	"InboxOldestPartitionNotDropped": {
		postgres: true,
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			s := withDeadLetters(t, db, inbox.WithPartitioning(24*time.Hour))
			s.store(t, "e2")
			s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET dead_at = '2001-01-01' WHERE dead_at IS NOT NULL")

			return s
		},
		told: []string{"unprocessed", keyOf("e2"), "no such customer"},
		after: func(t testing.TB, s *scene) {
			t.Helper()
			require.Contains(t, s.shell(t, "inbox discard KEY"), "1 discarded")
			require.Contains(t, s.shell(t, "inbox cancel "+keyOf("e2")), "1 cancelled")

			recent := "SELECT count(*) FROM " + s.Inbox() + " WHERE processed_at > now() - interval '1 hour'"
			require.Equal(t, "events whose retention begins now", s.Int(t, recent), 2)
		},
	},
	"One event": {happened: withOldEvent, told: []string{"orders", "forgotten"}},
	"The same event was handled twice": {
		happened: withOldEvent,
		archived: func(t testing.TB, s *scene) {
			t.Helper()
			s.run(t, done, "archive", "export", s.bucket, "--older-than=1h", "--yes")
			s.process(t, "e1")
		},
		told: []string{"state         processed", "KEY"},
	},
	"An event was not handled": {
		happened: func(t testing.TB, db *testdb.DB) *scene {
			t.Helper()

			return withDeadLetters(t, db)
		},
		told: []string{"state         dead"},
	},
	"Install and upgrade": {
		happened: func(_ testing.TB, db *testdb.DB) *scene { return &scene{station: &station{DB: db}} },
		told:     []string{"CREATE TABLE", "version"},
	},
	"Another database": {
		postgres: true,
		fullRun:  true,
		happened: withTwoDatabases,
		told:     []string{"", "billing"},
		after:    requireReplayed,
	},
	"Another kind of database": {
		postgres: true,
		fullRun:  true,
		happened: withMovingService,
		told:     toldOfCopying,
		after:    requireMovedAndBack,
	},
	"Size and vacuum": {postgres: true, happened: withNothing}, // its statements
}

func withNothing(t testing.TB, db *testdb.DB) *scene {
	t.Helper()

	return &scene{station: newStation(t, db), key: keyOf("e1")}
}

func withDeadLetters(t testing.TB, db *testdb.DB, opts ...inbox.Option) *scene {
	t.Helper()

	s := &scene{station: newStation(t, db, opts...), key: keyOf("e1")}
	s.bury(t, "e1")

	return s
}

// withOldEvent returns a scene with an event that was processed long ago.
func withOldEvent(t testing.TB, db *testdb.DB) *scene {
	t.Helper()

	s := withNothing(t, db)
	s.process(t, "e1")
	s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = '2001-01-01', received_at = '2001-01-01'")

	return s
}

// withUpkeep adds a process that does the upkeep.
func withUpkeep(t testing.TB, s *scene, opts ...inbox.Option) *scene {
	t.Helper()
	fixture.StartUpkeep(t, s.New(t, append(opts, inbox.WithRetention(time.Hour))...))

	return s
}

// store stores an event that was received long ago, and that no handler has seen.
func (s *scene) store(t testing.TB, id string) {
	t.Helper()

	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
	_, stop := fixture.Subscribe(t, s.ib, channel, inbox.WithMaxAttempts(1))
	running.Publish(t, channel, "orders", message.NewMessage(id, nil))
	stop()
	s.Exec(t, "UPDATE "+s.Table("inbox")+" SET received_at = '2001-01-01' WHERE processed_at IS NULL AND event_id = '"+id+"'")
}

// withHandler returns a scene with dead letters, and a handler that fails until it is fixed.
func withHandler(t testing.TB, db *testdb.DB, letters int, opts ...inbox.SubscriberOption) *scene {
	t.Helper()

	s := withNothing(t, db)
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	sub, err := s.ib.Subscriber("billing", channel, append(opts, inbox.WithMaxAttempts(1))...)
	require.OK(t, err)

	mended := make(chan struct{})
	s.meanwhile = func(testing.TB) { close(mended) }

	router := running.NewRouter(t)
	router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error {
			select {
			case <-mended:
				return nil
			default:
				return errors.New("no such customer")
			}
		})
	})
	running.Run(t, router)

	for i := range letters {
		require.OK(t, channel.Publish("orders", newOrder(fmt.Sprint("e", i+1))))
	}

	testdb.AwaitDead(t, s.ib, letters)

	return s
}

// withTwoDatabases returns a scene with an empty database, and one with a processed event and a dead letter.
func withTwoDatabases(t testing.TB, db *testdb.DB) *scene {
	t.Helper()

	var dsns []string

	for _, suffix := range []string{"_old", "_new"} {
		name := db.Schema + suffix
		db.Exec(t, "CREATE DATABASE "+name)
		t.Cleanup(func() { db.Exec(t, "DROP DATABASE "+name+" WITH (FORCE)") })

		dsn, err := url.Parse(db.DSN)
		require.OK(t, err)

		dsn.Path = name
		dsns = append(dsns, dsn.String())
	}

	s := withDeadLetters(t, testdb.Reopen(t, db.Engine, dsns[0], "public"))
	s.Exec(t, "CREATE TYPE status AS ENUM ('paid')") // a dump of single tables would omit the type
	s.Exec(t, "CREATE TABLE orders AS SELECT 'paid'::status AS status")
	s.moved = dsns[1]
	s.process(t, "e2")

	return s
}

// requireReplayed has the broker deliver everything again to the new database, which lacks what came after the copy, as a standby does
// after a failover: only that is handled.
func requireReplayed(t testing.TB, s *scene) {
	t.Helper()

	s.process(t, "e3")

	moved := newStation(t, testdb.Reopen(t, s.Engine, s.moved, "public"))
	require.Equal(t, "moved orders", moved.Int(t, "SELECT count(*) FROM orders"), 1)

	handled := make([]string, 0, 1)
	handler := moved.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		handled = append(handled, msg.UUID)

		return nil, nil
	})

	for _, id := range []string{"e2", "e3"} {
		_, err := handler(message.NewMessage(id, nil))
		require.OK(t, err)
	}

	require.Equal(t, "handled again", handled, []string{"e3"})
}
