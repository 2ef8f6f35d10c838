package poisoning_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-googlecloud/v2/pkg/googlecloud"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startInvoicing starts a shop whose handler publishes a copy of output.
func startInvoicing(t *testing.T, pub message.Publisher, topic string, output *message.Message) (*fixture.Shop, running.Broker) {
	t.Helper()

	s, orders := fixture.NewShop(t, testdb.OpenWithEffects(t, testdb.Default())), running.NewBroker()

	events := fixture.NewPublisher(t, s.Inbox, "events", pub)

	s.Start(t, orders, "orders", func(msg *message.Message) error {
		invoice := output.Copy()
		invoice.SetContext(msg.Context())

		return events.Publish(topic, invoice)
	})

	return s, orders
}

// requirePoisonedAtOnce checks that an event with this output gets one poison copy, without a hold or a nack.
func requirePoisonedAtOnce(t *testing.T, pub message.Publisher, topic string, output *message.Message) {
	t.Helper()

	s, orders := startInvoicing(t, pub, topic, output)

	order := message.NewMessage("e1", nil)
	orders <- order

	require.AwaitWithin(t, 30*time.Second, "the ack", order.Acked()) // a hold takes a minute
	require.Equal(t, "poison copies", running.UUIDs(s.Poisoned()), []string{"e1"})
	require.ErrorNames(t, errors.New(s.Poisoned()[0].Metadata.Get(middleware.ReasonForPoisonedKey)), "too large or invalid")
}

func invoiceWith(payload string) *message.Message {
	return message.NewMessage("invoice", []byte(payload))
}

func TestAnOutputForAnInvalidTopicIsPoisonedAtOnce(t *testing.T) {
	t.Parallel()

	kafkaPublishers := map[string]connectFunc{
		"the preset": func(addr string) (message.Publisher, error) { return kafka.NewDurablePublisher(addr) },
		"Watermill": func(addr string) (message.Publisher, error) {
			return wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: []string{addr}}, nil)
		},
	}

	for server, publishers := range map[string]map[string]connectFunc{"nats": natsPublishers, "kafka": kafkaPublishers} {
		if !servers.Included(t, server) {
			continue
		}

		for name, connect := range publishers {
			t.Run(server+", "+name, func(t *testing.T) {
				t.Parallel()

				pub, err := connect(servers.Addr(t, server))
				running.CloseLater(t, pub, err)
				requirePoisonedAtOnce(t, pub, "invoices.New York", invoiceWith("{}"))
			})
		}
	}
}

// reconnected is Watermill's AMQP publisher with a new connection for each call. A long key closes the connection, and
// the shop's Retry is too quick for the publisher to reconnect.
func reconnected(config wmamqp.Config) running.PublisherFunc {
	return func(topic string, messages ...*message.Message) error {
		pub, err := wmamqp.NewPublisher(config, watermill.NopLogger{})
		if err != nil {
			return err
		}

		return errors.Join(pub.Publish(topic, messages...), pub.Close())
	}
}

func TestAnOutputWithALongAMQPKeyIsPoisonedAtOnce(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	invoice := invoiceWith("{}")
	invoice.Metadata.Set(strings.Repeat("x", 256), "")

	preset, config := clients.PresetOf(t, "rabbitmq").Publisher(t), clients.DurableQueue(t)

	for name, c := range map[string]struct {
		pub    message.Publisher
		topic  string
		output *message.Message
	}{
		"the preset, a metadata key": {preset, "invoices", invoice},
		"Watermill, a metadata key":  {reconnected(config), "invoices", invoice},
		"Watermill, a routing key":   {reconnected(config), strings.Repeat("x", 256), invoiceWith("{}")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requirePoisonedAtOnce(t, c.pub, c.topic, c.output)
		})
	}
}

// The client rejects the attribute once it has a connection, so the server needs nothing but HTTP/2.
func TestAnOutputWhosePubSubAttributeIsNotUTF8IsPoisonedAtOnce(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	t.Setenv("PUBSUB_EMULATOR_HOST", server.Listener.Addr().String())

	pub, err := googlecloud.NewPublisher(googlecloud.PublisherConfig{ProjectID: "shop", DoNotCheckTopicExistence: true}, watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	invoice := invoiceWith("{}")
	invoice.Metadata.Set("city", "K\xf6ln")
	requirePoisonedAtOnce(t, pub, "invoices", invoice)
}

// onWatermillSQL returns a publisher whose topics are in db.
func onWatermillSQL(t *testing.T, db *testdb.DB) message.Publisher {
	t.Helper()

	config := wmsql.PublisherConfig{SchemaAdapter: wmsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table}, AutoInitializeSchema: true}

	if db.Engine.Dialect == inbox.MySQL {
		config.SchemaAdapter = wmsql.DefaultMySQLSchema{}
	}

	pub, err := wmsql.NewPublisher(wmsql.BeginnerFromStdSQL(db.DB), config, nil)
	running.CloseLater(t, pub, err)

	return pub
}

func TestAnOutputThatWatermillSQLRejectsIsPoisonedAtOnce(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct{ topic, payload string }{
		"an invalid topic":            {"invoices.New York", "{}"},
		"a payload that is not JSON":  {"invoices", "paid"},
		"a payload that is not UTF-8": {"invoices", "\x08\x96\x01"},
	} {
		testdb.ForEach(t, testdb.Servers, name, func(t *testing.T, db *testdb.DB) {
			requirePoisonedAtOnce(t, onWatermillSQL(t, db), c.topic, invoiceWith(c.payload))
		})
	}
}

// noting is a publisher that also gives its results to a test that waits for them.
type noting struct {
	message.Publisher

	errs chan error
}

func (n noting) Publish(topic string, messages ...*message.Message) error {
	err := n.Publisher.Publish(topic, messages...)

	select {
	case n.errs <- err:
	default:
	}

	return err
}

func TestAnExhaustedSequenceOfWatermillSQL(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "holds the event until an operator mends it", func(t *testing.T, db *testdb.DB) {
		pub, sequence := onWatermillSQL(t, db), db.Table("invoices_offset_seq")
		require.OK(t, pub.Publish("invoices", invoiceWith("{}")))
		require.OK(t, pub.Publish("invoices", invoiceWith("{}")))
		db.Exec(t, "ALTER SEQUENCE "+sequence+" MAXVALUE 2")

		errs := make(chan error)
		s, orders := startInvoicing(t, noting{pub, errs}, "invoices", invoiceWith("{}"))

		order := message.NewMessage("e1", nil)
		orders <- order

		for range 3 { // Retry makes only two calls
			require.ErrorNames(t, require.Await(t, "a call of Publish", errs), "2200H")
		}

		db.Exec(t, "ALTER SEQUENCE "+sequence+" NO MAXVALUE")
		require.Await(t, "the ack", order.Acked())
		require.Equal(t, "poison copies", running.UUIDs(s.Poisoned()), nil)
		require.Equal(t, "messages", db.Count(t, "invoices"), 3)
	})
}
