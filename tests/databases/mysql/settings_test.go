package mysql_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSettingsOfTheConnection(t *testing.T) {
	t.Parallel()

	isMariaDB := open(t).IsMariaDB(t)

	isolation, modes := "transaction_isolation", "ANSI,NO_BACKSLASH_ESCAPES,ONLY_FULL_GROUP_BY"
	if isMariaDB {
		isolation, modes = "tx_isolation", modes+",SIMULTANEOUS_ASSIGNMENT"
	}

	cases := map[string]string{
		"clientFoundRows":   "&clientFoundRows=true",
		"interpolateParams": "&interpolateParams=true",
		"times":             "&parseTime=false&loc=America%2FNew_York&time_zone=%27-11:00%27",
		"empty sql_mode":    "&sql_mode=%27%27",
		"strange sql_mode":  "&sql_mode=%27" + modes + "%27&interpolateParams=true",
		"latin1":            "&charset=latin1",
		"German messages":   "&lc_messages=%27de_DE%27",
		"no autocommit":     "&autocommit=0",
		"sql_safe_updates":  "&sql_safe_updates=1",
		"SERIALIZABLE":      "&" + isolation + "=%27SERIALIZABLE%27",
		"READ COMMITTED":    "&" + isolation + "=%27READ-COMMITTED%27",
	}
	if isMariaDB {
		cases["innodb_snapshot_isolation"] = "&innodb_snapshot_isolation=ON"
	}

	for name, settings := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := open(t)
			testEverything(t, testdb.Reopen(t, db.Engine, db.DSN+settings, db.Schema))
			require.Equal(t, "effects", db.Int(t, "SELECT count(*) FROM effects"), len(everything))
			require.Equal(t, "different effects", db.Int(t, "SELECT count(DISTINCT event) FROM effects"), len(everything))
		})
	}
}

func TestSafeUpdateModeRefusesOnlyAHandlersStatements(t *testing.T) {
	t.Parallel()

	db := open(t)
	db = testdb.Reopen(t, db.Engine, db.DSN+"&sql_safe_updates=1", db.Schema)
	db.SetMaxOpenConns(1) // so that the handler's connection has run the inbox's statements

	ib := db.New(t, fixture.Consumer("billing"))
	publisher, err := ib.Publisher("events", gochannel.NewGoChannel(gochannel.Config{}, nil))
	require.OK(t, err)

	deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
	}), "e1")
	require.OK(t, publisher.Close())
	require.Equal(t, "rows of published outputs", db.Count(t, "inbox_outputs"), 0)
	require.OK(t, ib.Ready(t.Context()))

	err = fixture.Handle(ib, message.NewMessage("e2", nil), func(ctx context.Context) error {
		tx, _ := inbox.TxFromContext(ctx)

		return runIn(ctx, tx)("DELETE FROM effects")
	})
	require.ErrorNames(t, err, "safe update mode")
}

// The inbox's tables have their own character set. A column of JSON_TABLE would otherwise get the database's.
func TestTextIsKeptInALatin1Database(t *testing.T) {
	t.Parallel()

	db := open(t)
	db.Exec(t, "ALTER DATABASE "+db.Schema+" CHARACTER SET latin1")
	db = testdb.Reopen(t, db.Engine, db.DSN, db.Schema)

	testEverything(t, db)

	var ids []string
	for _, e := range testdb.Entries(t, db.New(t), inbox.Filter{}) {
		ids = append(ids, e.Event.ID)
	}

	require.Equal(t, "ids", slices.Sorted(slices.Values(ids)), slices.Sorted(slices.Values(everything)))
}

// everything has the ids of the events of testEverything. The last ones are stored.
var everything = append(running.Numbered("Ereignis №%d 😀", 20), "stored 1", "stored 2 😀", "stored 3")

// testEverything handles events with and without a batch, twice each, and stores some, of which the first fails once.
func testEverything(t *testing.T, db *testdb.DB) {
	t.Helper()

	handled, stored := everything[:20], everything[20:]

	for i, batching := range []int{1, 10} {
		ib := db.New(t, fixture.Consumer("billing"), inbox.WithBatching(batching))
		handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return message.Messages{message.NewMessage("output of "+msg.UUID, []byte("\x00\xff ☃"))}, write(db, msg)
		})

		for range 2 {
			require.Equal(t, "failures", deliver(t, handler, handled[:10+10*i]...), 0)
		}
	}

	ib := db.New(t, fixture.Consumer("billing"))
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	messages, stop := fixture.Subscribe(t, ib, broker, inbox.WithBackoff(1, 1), inbox.WithOrderingKey(func(*message.Message) string { return "all" }))

	for _, id := range stored {
		require.OK(t, broker.Publish("orders", message.NewMessage(id, []byte(strings.Repeat("\x00\xff☃", 1000)))))
	}

	failed := false

	for range len(stored) + 1 {
		msg := require.Await(t, "a message", messages)
		require.Equal(t, "payload", string(msg.Payload), strings.Repeat("\x00\xff☃", 1000))

		_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			if !failed {
				failed = true

				return nil, errors.New("kein Guthaben 😀")
			}

			return nil, write(db, msg)
		})(msg)
		if err != nil {
			msg.Nack()
		} else {
			msg.Ack()
		}
	}

	stop()
	require.Equal(t, "events found by id", len(testdb.Entries(t, ib, inbox.Filter{EventID: handled[0]})), 1)

	for _, e := range testdb.Entries(t, ib, inbox.Filter{}) {
		if ago := -e.ReceivedAt.Sub(e.ProcessedAt); e.State != inbox.StateProcessed || ago < 0 || ago.Minutes() > 5 {
			t.Errorf("%s is %s, and was processed %s after it was received", e.Event.ID, e.State, ago)
		}
	}
}
