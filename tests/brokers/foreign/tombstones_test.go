package foreign_test

// These tests follow "Tombstones" in docs/kafka.md, and "Under a new name" in docs/replay.md.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type viewMode string

const (
	underMiddleware viewMode = "the middleware"
	underAddHandler viewMode = "AddHandler"
	underSubscriber viewMode = "Subscriber"
)

// view is a read model of a topic with one partition. It has a row for each event, and deletes a key's rows at its tombstone.
type view struct {
	t        *testing.T
	db       *testdb.DB
	addr     string
	topic    string
	service  string // the suffix of its groups
	mode     viewMode
	isPreset bool
}

func newView(t *testing.T, mode viewMode, isPreset bool) *view {
	t.Helper()

	return &view{t: t, db: testdb.OpenWithEffects(t, testdb.PQ), addr: servers.Addr(t, "kafka"), topic: clients.NewName(), service: clients.NewName(), mode: mode, isPreset: isPreset}
}

func (v *view) send(records ...*sarama.ProducerMessage) {
	sub, err := kafka.NewDurableSubscriber(v.addr, "set-up")
	require.OK(v.t, err)
	require.OK(v.t, sub.SubscribeInitialize(v.topic))
	mustClose(v.t, sub)

	producer := newKafkaProducer(v.t, func(c *sarama.Config) { c.Producer.Partitioner = sarama.NewManualPartitioner })

	for _, record := range records {
		record.Topic = v.topic
	}

	require.OK(v.t, producer.SendMessages(records))
}

// eventOf returns a record of Watermill's publisher.
func eventOf(key string) *sarama.ProducerMessage {
	return &sarama.ProducerMessage{
		Key: sarama.StringEncoder(key), Value: sarama.StringEncoder("{}"),
		Headers: []sarama.RecordHeader{{Key: []byte(wmkafka.UUIDHeaderKey), Value: []byte(watermill.NewUUID())}},
	}
}

func tombstoneOf(key string) *sarama.ProducerMessage {
	return &sarama.ProducerMessage{Key: sarama.StringEncoder(key)}
}

// sendHistory leaves the keys "b" and "last".
func (v *view) sendHistory() { v.send(eventOf("a"), eventOf("b"), tombstoneOf("a"), eventOf("last")) }

func (v *view) subscriber(group string) (message.Subscriber, error) {
	if v.isPreset {
		return kafka.NewDurableSubscriber(v.addr, group+v.service, kafka.WithLogger(running.Log(v.t)))
	}

	config := kafkaConfig(v.addr, group+v.service)
	config.Unmarshaler = wmkafka.DefaultMarshaler{}

	return wmkafka.NewSubscriber(config, running.Log(v.t))
}

// deployment is a running process of the view.
type deployment struct {
	*fixture.Service

	stop func()
}

func (v *view) deploy(name, group string, opts ...inbox.Option) deployment {
	t := v.t
	t.Helper()

	s := fixture.New(t, v.db, opts...)
	apply := func(msg *message.Message) error {
		if len(msg.Payload) > 0 {
			return s.Write(msg.Context(), kafka.RecordKey(msg))
		}

		_, err := s.Inbox.DB().ExecContext(msg.Context(), "DELETE FROM "+s.Table("effects")+" WHERE event = $1", kafka.RecordKey(msg))

		return err
	}

	sub, err := v.subscriber(group)
	require.OK(t, err)

	router := message.NewDefaultRouter(s.Log)
	router.AddMiddleware(inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(s.Inbox.Middleware))
	router.AddPlugin(s.Inbox.Plugin)
	require.OK(t, v.add(s.Inbox, router, name, sub, apply))

	return deployment{s, runAndClose(t, router, sub)}
}

// add keeps the order by the record's key, as docs/order.md says.
func (v *view) add(ib *inbox.Inbox, router *message.Router, name string, sub message.Subscriber, h message.NoPublishHandlerFunc) error {
	byKey := inbox.WithOrderingKey(kafka.RecordKey)

	switch v.mode {
	case underAddHandler:
		var opts []inbox.SubscriberOption
		if !v.isPreset {
			opts = append(opts, inbox.WithStoreOnFailure(), byKey)
		}

		_, err := ib.AddConsumerHandler(router, name, v.topic, sub, h, opts...)

		return err
	case underSubscriber:
		stored, err := ib.Subscriber(name, sub, byKey)
		if err != nil {
			return err
		}

		router.AddConsumerHandler(name, v.topic, stored, func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return h(msg) })
		})
	case underMiddleware:
		router.AddConsumerHandler(name, v.topic, sub, h)
	}

	return nil
}

// awaitProcessed waits until the consumer has processed this many events, and returns the rows.
func (v *view) awaitProcessed(d deployment, consumer string, events int) map[string]int {
	v.t.Helper()
	await(v.t, "the processed events", func() bool {
		return len(testdb.Entries(v.t, d.Inbox, inbox.Filter{Consumer: consumer, State: inbox.StateProcessed})) >= events
	})

	return v.db.Effects(v.t)
}

func TestATombstoneWithoutAnID(t *testing.T) {
	t.Parallel()

	t.Run("blocks its partition", func(t *testing.T) {
		t.Parallel()

		v := newView(t, underMiddleware, false)
		v.sendHistory()

		d := v.deploy("view", "view")
		await(t, "three refusals", func() bool { return d.Log.Count("message has no event id") >= 3 })
		require.Equal(t, "rows", v.db.Effects(t), map[string]int{"a": 1, "b": 1})
	})

	for _, mode := range []viewMode{underAddHandler, underSubscriber} {
		t.Run("becomes a dead letter under "+string(mode), func(t *testing.T) {
			t.Parallel()

			v := newView(t, mode, true)
			v.sendHistory()

			d := v.deploy("view", "view")
			testdb.AwaitDead(t, d.Inbox, 1)
			require.Equal(t, "rows", v.awaitProcessed(d, "view", 3), map[string]int{"a": 1, "b": 1, "last": 1})
		})
	}
}

// This follows no-event-id in docs/warnings.md.
func TestADeadTombstoneWhoseKeyHasHadALaterEvent(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		decide func(*inbox.Inbox, context.Context, ...inbox.Key) (int64, error)
		rows   map[string]int
	}{
		"is discarded":                    {(*inbox.Inbox).Discard, map[string]int{"a": 1}},
		"deletes the new row if requeued": {(*inbox.Inbox).Requeue, map[string]int{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			v := newView(t, underAddHandler, true)
			v.send(tombstoneOf("a"), eventOf("a"))

			old := v.deploy("view", "view")
			tombstone := testdb.AwaitDead(t, old.Inbox, 1)[0]
			v.awaitProcessed(old, "view", 1)
			old.stop()

			d := v.deploy("view", "view", inbox.WithEventID(kafka.EventID))
			_, err := c.decide(d.Inbox, t.Context(), tombstone.Key)
			require.OK(t, err)

			v.db.AwaitEmptyQueue(t)
			require.Equal(t, "rows", v.db.Effects(t), c.rows)
		})
	}
}

// This follows no-event-id in docs/warnings.md.
func TestTheRowsOfADiscardedTombstone(t *testing.T) {
	t.Parallel()

	rebuild := func(v *view, events int) {
		v.db.Exec(v.t, "DELETE FROM "+v.db.Table("effects"))
		v.awaitProcessed(v.deploy("view-2", "view-2", inbox.WithEventID(kafka.EventID)), "view-2", events)
	}

	for name, c := range map[string]struct {
		expired int64 // the number of records that the topic has lost
		repair  func(v *view)
		rows    map[string]int
	}{
		"leave with a rebuild": {0, func(v *view) { rebuild(v, 4) }, map[string]int{"b": 1, "last": 1}},
		"take other rows along if the rebuild lacks their records": {2, func(v *view) { rebuild(v, 2) }, map[string]int{"last": 1}},
		"are then deleted by hand": {
			2, func(v *view) { v.db.Exec(v.t, "DELETE FROM "+v.db.Table("effects")+" WHERE event = 'a'") }, map[string]int{"b": 1, "last": 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			v := newView(t, underAddHandler, true)
			v.sendHistory()

			d := v.deploy("view", "view")
			_, err := d.Inbox.Discard(t.Context(), testdb.AwaitDead(t, d.Inbox, 1)[0].Key)
			require.OK(t, err)
			await(t, "the last event", func() bool { return len(v.db.Effects(t)) == 3 })
			d.stop()
			require.Equal(t, "rows after the discard", v.db.Effects(t), map[string]int{"a": 1, "b": 1, "last": 1})

			admin, err := sarama.NewClusterAdmin([]string{v.addr}, sarama.NewConfig())
			require.OK(t, err)
			require.OK(t, errors.Join(admin.DeleteRecords(v.topic, map[int32]int64{0: c.expired}), admin.Close()))

			c.repair(v)
			require.Equal(t, "rows", v.db.Effects(t), c.rows)
		})
	}
}

// Each case deploys the handler under a new name and with a new group.
func TestAReadModelIsRebuiltWithItsTombstones(t *testing.T) {
	t.Parallel()

	for _, mode := range []viewMode{underMiddleware, underAddHandler, underSubscriber} {
		for name, isPreset := range map[string]bool{"the preset": true, "Watermill's subscriber": false} {
			t.Run(fmt.Sprintf("under %s, with %s", mode, name), func(t *testing.T) {
				t.Parallel()

				v := newView(t, mode, isPreset)
				v.sendHistory()

				for _, name := range []string{"view", "view-2"} {
					v.db.Exec(t, "DELETE FROM "+v.db.Table("effects"))

					d := v.deploy(name, name, inbox.WithEventID(kafka.EventID))
					require.Equal(t, "the rows of "+name, v.awaitProcessed(d, name, 4), map[string]int{"b": 1, "last": 1})
					d.stop()
				}
			})
		}
	}
}

func TestTheSwitchToAnIDForTombstones(t *testing.T) {
	t.Parallel()

	twice := func(key, body string) []*sarama.ProducerMessage {
		return []*sarama.ProducerMessage{
			{Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(body)},
			{Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(body)},
		}
	}

	const cloudEvent = `{"specversion":"1.0","id":"e1","source":"shop","type":"placed"}`

	for name, c := range map[string]struct {
		body string
		opts []inbox.Option
		rows int
	}{
		"keeps a service's own ids":                      {`{"id":"e1"}`, []inbox.Option{inbox.WithEventID(eventid.JSON("id"), kafka.EventID)}, 1},
		"keeps CloudEvents' ids with WithKnownProducers": {cloudEvent, []inbox.Option{inbox.WithEventID(kafka.EventID), inbox.WithKnownProducers()}, 1},
		"otherwise doubles CloudEvents":                  {cloudEvent, []inbox.Option{inbox.WithEventID(kafka.EventID)}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			v := newView(t, underMiddleware, false)
			v.send(slices.Concat(twice("b", c.body), []*sarama.ProducerMessage{eventOf("a"), tombstoneOf("a")})...)

			d := v.deploy("view", "view", c.opts...)
			require.Equal(t, "rows", v.awaitProcessed(d, "view", c.rows+2), map[string]int{"b": c.rows})
		})
	}

	t.Run("logs changed-setting, and repeats no event", func(t *testing.T) {
		t.Parallel()

		v := newView(t, underMiddleware, false)
		v.db.SetDuration(t, "Settle", 50*time.Millisecond)
		v.sendHistory()

		old := v.deploy("view", "view")
		v.awaitProcessed(old, "view", 2)
		await(t, "the consumer's settings", func() bool {
			return len(v.db.Lines(t, "SELECT duty FROM "+v.db.Table("inbox_upkeep")+" WHERE duty = 'consumer view'")) > 0
		})
		old.stop()

		d := v.deploy("view", "rewound", inbox.WithEventID(kafka.EventID))
		require.Equal(t, "rows", v.awaitProcessed(d, "view", 4), map[string]int{"b": 1, "last": 1})
		await(t, "the warning", func() bool { return d.Log.Count("changed-setting") > 0 })
	})
}
