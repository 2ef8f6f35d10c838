package mysql_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Each statement that creates a table is committed at once.
func TestMigrationThatWasKilledBetweenTwoStatements(t *testing.T) {
	t.Parallel()

	db := open(t)

	ddl, err := inbox.Schema(inbox.MySQL, inbox.WithTable(db.Inbox()))
	require.OK(t, err)

	statements := strings.Split(ddl, ";\n\n")

	for done := range statements {
		name := fmt.Sprintf("after%d", done)

		for _, statement := range statements[:done] {
			db.Exec(t, strings.ReplaceAll(statement, "`inbox", "`"+name))
		}

		db.New(t, inbox.WithTable(db.Schema+"."+name))
	}
}

func TestMessagesThatAreLargerTogetherThanThePacketsOfTheServer(t *testing.T) {
	t.Parallel()

	const messages = 20

	db := open(t)
	ib := db.New(t)
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	dispatched, stop := fixture.Subscribe(t, ib, broker, inbox.WithIngest(messages), inbox.WithConcurrency(messages))

	payload := bytes.Repeat([]byte{0xff, 0}, db.Int(t, "SELECT @@max_allowed_packet")/10/2)

	go func() {
		for i := range messages {
			_ = broker.Publish("orders", message.NewMessage(fmt.Sprint(i), payload))
		}
	}()

	for range messages {
		msg := require.Await(t, "a message", dispatched)
		require.Equal(t, "its payload is the same", bytes.Equal(msg.Payload, payload), true)
		msg.Ack()
	}

	stop()
	require.Equal(t, "processed events", len(testdb.Entries(t, ib, inbox.Filter{State: inbox.StateProcessed})), messages)
}

func TestMessageThatIsLargerThanThePacketsOfTheServer(t *testing.T) {
	t.Parallel()

	const messages = 5

	s := fixture.New(t, open(t))
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	dispatched, stop := fixture.Subscribe(t, s.Inbox, broker, inbox.WithIngest(messages), inbox.WithConcurrency(messages))

	packet := s.Int(t, "SELECT @@max_allowed_packet")
	largest := make([]byte, packet-packet/16)

	require.OK(t, broker.Publish("orders", message.NewMessage("bad", make([]byte, packet)))) // comes again at once, and for ever

	for i := range messages {
		require.OK(t, broker.Publish("orders", message.NewMessage(fmt.Sprint(i), largest)))
	}

	for range messages {
		msg := require.Await(t, "a message", dispatched)
		require.Equal(t, "its size", len(msg.Payload), len(largest))
		msg.Ack()
	}

	require.Eventually(t, "the other one is refused", func() bool { return len(s.Log.Errors()) > 0 })
	stop()

	for _, line := range s.Log.Errors() {
		require.ErrorNames(t, line.Err, "bad", fmt.Sprint(packet), "max_allowed_packet")
	}
}

func TestResultsAboveMaxAllowedPacket(t *testing.T) {
	t.Parallel()

	db := open(t)
	logger := fixture.NewLog()
	result := make([]byte, db.Int(t, "SELECT @@max_allowed_packet"))

	_, err := db.New(t, inbox.WithLogger(logger), fixture.Consumer("billing")).
		Middleware(func(msg *message.Message) ([]*message.Message, error) {
			got, err := inbox.Once(msg.Context(), "scan", func(context.Context) ([]byte, error) { return result, nil })
			require.OK(t, err) // the handler can go on with it

			return []*message.Message{message.NewMessage("output", got)}, nil
		})(message.NewMessage("e1", nil))
	require.ErrorNames(t, err, "outputs", "max_allowed_packet")

	lines := logger.Errors()
	require.Equal(t, "errors", len(lines), 1)
	require.ErrorNames(t, lines[0].Err, "max_allowed_packet")
}

func TestManyDeadLettersAreCountedUpToALimit(t *testing.T) {
	t.Parallel()

	const (
		dead     = 30_000
		limit    = 12_500    // of one of two queues
		mostRead = 4 * limit // rows and index entries
	)

	db := open(t)
	ib := db.New(t)

	for _, of := range []struct {
		consumer, state string
		messages        int
	}{{"billing", "NULL, 3, utc_timestamp(6)", dead}, {"mailer", "utc_timestamp(6) + INTERVAL 1 HOUR, 1, NULL", 3}} {
		db.Exec(t, `INSERT INTO inbox ("key", consumer, source, event_id, event_type)
			SELECT unhex(left(sha2(concat($1, seq), 256), 32)), $2, '', seq, '' FROM `+testdb.Sequence(of.messages), of.consumer, of.consumer)
		db.Exec(t, `INSERT INTO inbox_payloads ("key", queue, due_at, attempts, dead_at, message)
			SELECT "key", unhex(left(sha2(consumer, 256), 32)), `+of.state+`, '' FROM inbox WHERE consumer = $1`, of.consumer)
	}

	db.SetMaxOpenConns(1) // the server counts for each connection what it reads

	read := func() int {
		return sumStatus(t, db, "SHOW SESSION STATUS LIKE 'Handler_read_%'")
	}

	before := read()
	stats, err := ib.Stats(t.Context())
	require.OK(t, err)

	if n := read() - before; n > mostRead {
		t.Errorf("%d rows and index entries were read, more than %d", n, mostRead)
	}

	for i := range stats.Consumers {
		stats.Consumers[i].OldestUnprocessed = 0
	}

	require.Equal(t, "counts", stats.Consumers, []inbox.ConsumerStats{
		{Consumer: "billing", Dead: limit + 1, AtLeast: true}, {Consumer: "mailer", Waiting: 3},
	})
}

func TestDialectOfAnotherServer(t *testing.T) {
	t.Parallel()

	for dialect, want := range map[inbox.Dialect]string{
		inbox.MySQL: "the dialect mysql needs MariaDB 10.6", inbox.Postgres: "the dialect postgres", inbox.SQLite: "the dialect sqlite",
	} {
		for _, engine := range []testdb.Engine{testdb.PQ, testdb.PGX, testdb.SQLite, testdb.MySQL} {
			if engine.Dialect == dialect {
				continue
			}

			ib, err := inbox.New(testdb.Open(t, engine).DB, dialect)
			require.OK(t, err)
			require.ErrorNames(t, ib.Migrate(t.Context()), want)
		}
	}
}
