// Command attempts is built against c45d0b84, whose middleware makes dead letters if WithMaxAttempts is an option of New. It leaves
// two letters of the consumer billing: "routed" under the topic orders, and "looped", from outside a router, without a topic.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"log"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

var (
	driver  = flag.String("driver", "", "name of the SQL driver")
	dsn     = flag.String("dsn", "", "data source name")
	dialect = flag.Int("dialect", 0, "value of the inbox.Dialect")
	table   = flag.String("table", "", "name of the inbox")
)

func main() {
	flag.Parse()

	db := must(sql.Open(*driver, *dsn))
	ib := must(inbox.New(db, inbox.Dialect(*dialect), inbox.WithTable(*table), inbox.WithMaxAttempts(1),
		inbox.WithConsumer(func(*message.Message) string { return "billing" })))
	check(ib.Migrate(context.Background()))

	decline := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("card declined") })
	must(decline(message.NewMessage("looped", nil)))

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router := must(message.NewRouter(message.RouterConfig{}, nil))
	router.AddHandler("billing", "orders", broker, "invoices", broker, decline)

	go func() { check(router.Run(context.Background())) }()

	<-router.Running()
	check(broker.Publish("orders", message.NewMessage("routed", nil)))
}

func must[T any](value T, err error) T {
	check(err)

	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
