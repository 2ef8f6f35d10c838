package main

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
)

// environment is the shop's database and broker.
type environment struct {
	driver, dsn string
	dialect     inbox.Dialect
	publisher   func() (message.Publisher, error)
	subscriber  func(consumer string) (message.Subscriber, error)
}

func readEnvironment(folder string) environment {
	env := environment{driver: "postgres", dsn: os.Getenv("DATABASE_URL"), dialect: inbox.Postgres}
	if env.dsn == "" { // for the demonstration; a busy service on SQLite would leave out WithTxTimeout
		env.driver = "sqlite"
		env.dsn = filepath.Join(folder, "shop.db") + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(5000)&_txlock=immediate"
		env.dialect = inbox.SQLite
	}

	check(env.useBroker(os.Getenv("BROKER_URL")))

	return env
}

func (e *environment) useBroker(url string) error {
	scheme, hosts, _ := strings.Cut(url, "://")

	switch scheme {
	case "":
		channel := gochannel.NewGoChannel(gochannel.Config{}, nil)
		e.publisher = func() (message.Publisher, error) { return channel, nil }
		e.subscriber = func(string) (message.Subscriber, error) { return channel, nil }
	case "amqp", "amqps":
		e.publisher = func() (message.Publisher, error) { return amqp.NewDurablePublisher(url) }
		e.subscriber = func(name string) (message.Subscriber, error) { return amqp.NewDurableSubscriber(url, name) }
	case "kafka":
		e.publisher = func() (message.Publisher, error) { return kafka.NewDurablePublisher(hosts) }
		e.subscriber = func(name string) (message.Subscriber, error) {
			return kafka.NewDurableSubscriber(hosts, topic(name)) // a group's name is global, so it needs the prefix
		}
	case "nats":
		e.publisher = func() (message.Publisher, error) { return nats.NewDurablePublisher(url) }
		e.subscriber = func(name string) (message.Subscriber, error) { return nats.NewDurableSubscriber(url, name) }
	default:
		return errors.New("BROKER_URL must begin with amqp://, amqps://, kafka:// or nats://")
	}

	return nil
}

// topic keeps the example's topics apart from others on the broker.
func topic(name string) string { return cmp.Or(os.Getenv("TOPIC_PREFIX"), "basic_") + name }
