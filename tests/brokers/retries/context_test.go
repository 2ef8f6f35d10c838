package retries_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type record struct {
	partition, offset, millis int64
	key                       string
	complete                  bool
}

func recordOf(ctx context.Context) record {
	partition, hasPartition := wmkafka.MessagePartitionFromCtx(ctx)
	offset, hasOffset := wmkafka.MessagePartitionOffsetFromCtx(ctx)
	timestamp, hasTimestamp := wmkafka.MessageTimestampFromCtx(ctx)
	key, hasKey := wmkafka.MessageKeyFromCtx(ctx)

	return record{int64(partition), offset, timestamp.UnixMilli(), string(key), hasPartition && hasOffset && hasTimestamp && hasKey}
}

func TestKafkasDataIsInEveryAttempt(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "kafka") {
		return
	}

	for name, opts := range map[string][]inbox.SubscriberOption{
		"handled directly": nil,
		"stored first":     {inbox.WithOrderingKey(func(*message.Message) string { return "customer" })},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			const attempts = 32 // more than a history holds, so it is rewritten

			var (
				db, addr, topic = testdb.Open(t, testdb.Default()), servers.Addr(t, "kafka"), clients.NewName()
				log, seen       = fixture.NewLog(), make(chan record, attempts)
			)

			start := func(sub message.Subscriber, result error) (*inbox.Inbox, *message.Router) {
				ib, router := db.New(t, inbox.WithLogger(log), inbox.WithoutWarnings("ordering-key-stores-all")), message.NewDefaultRouter(nil)

				_, err := ib.AddConsumerHandler(router, "billing", topic, sub, func(msg *message.Message) error {
					if msg.UUID == "first" {
						return nil
					}

					seen <- recordOf(msg.Context())

					return result
				}, append(opts, quickly, inbox.WithMaxAttempts(attempts))...)
				require.OK(t, err)
				running.Run(t, router)

				return ib, router
			}

			pub, err := kafka.NewDurablePublisher(addr)
			require.OK(t, err)

			for _, id := range []string{"first", "failing"} {
				msg := message.NewMessage(id, nil)
				msg.Metadata.Set(kafka.MetadataRecordKey, "customer \xff")
				// A busy broker may take longer to create the topic than the publisher waits.
				require.Eventually(t, "Kafka has the message", func() bool { return pub.Publish(topic, msg) == nil })
			}

			require.OK(t, pub.Close())

			sub, err := kafka.NewDurableSubscriber(addr, topic)
			require.OK(t, err)

			ib, router := start(sub, errors.New("the provider is down"))

			first := require.Await(t, "the first attempt", seen)
			if !first.complete || first.offset != 1 || first.key != "customer \xff" || first.millis <= 0 {
				t.Fatalf("the first attempt has %+v", first)
			}

			for n := 2; n <= attempts; n++ {
				require.Equal(t, fmt.Sprint("attempt ", n), require.Await(t, "a retry", seen), first)
			}

			testdb.AwaitDead(t, ib, 1)
			require.OK(t, router.Close())

			ib, _ = start(running.NewBroker(), nil) // which has never seen Kafka
			letter := testdb.Entries(t, ib, inbox.Filter{Keys: []inbox.Key{testdb.Dead(t, ib)[0].Key}})[0]
			require.OK(t, ib.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("edited")))
			require.Equal(t, "the attempt after a restart and an edit", require.Await(t, "the last attempt", seen), first)
			require.Equal(t, "errors in the log, of which the dead letter causes one", len(log.Errors()), 1)
		})
	}
}

func TestWatermillSQLsTransactionCausesAWarningBeforeAnyRetry(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "that names its type, if the refusal is waived", func(t *testing.T, db *testdb.DB) {
		var (
			log, router = fixture.NewLog(), message.NewDefaultRouter(nil)
			schema      = wmsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: func(string) string { return db.Table("messages") }}
			offsets     = wmsql.DefaultPostgreSQLOffsetsAdapter{GenerateMessagesOffsetsTableName: func(string) string { return db.Table("offsets") }}
			found       = make(chan bool, 1)
		)

		sub, err := wmsql.NewSubscriber(wmsql.BeginnerFromStdSQL(db.DB), wmsql.SubscriberConfig{
			SchemaAdapter: schema, OffsetsAdapter: offsets, InitializeSchema: true, PollInterval: 20 * time.Millisecond,
		}, nil)
		require.OK(t, err)

		_, err = db.New(t, inbox.WithLogger(log), inbox.WithoutWarnings("outer-transaction")).AddConsumerHandler(router, "billing", "orders", sub, func(msg *message.Message) error {
			_, ok := wmsql.TxFromContext(msg.Context())
			found <- ok

			return nil
		})
		require.OK(t, err)
		running.Run(t, router)

		pub, err := wmsql.NewPublisher(wmsql.BeginnerFromStdSQL(db.DB), wmsql.PublisherConfig{SchemaAdapter: schema}, nil)
		require.OK(t, err)
		require.OK(t, pub.Publish("orders", message.NewMessage("e1", []byte("{}"))))
		require.Equal(t, "the first attempt has the transaction", require.Await(t, "the handler", found), true)

		require.Eventually(t, "the warning", func() bool { return len(log.Errors()) == 1 })

		require.ErrorNames(t, log.Errors()[0].Err, "sql.StdSQLTx")
	})
}
