// Command service is built against every released commit, so it only uses the API that all of them share.
//
// It reads event ids from standard input and delivers each event to three consumers: billing (same transaction, with an output),
// mailer (stored, with an ordering key) and audit (stored, with one attempt). It answers each id with the UUID of billing's output,
// or with billing's error.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

var (
	driver    = flag.String("driver", "", "name of the SQL driver")
	dsn       = flag.String("dsn", "", "data source name")
	dialect   = flag.Int("dialect", 0, "value of the inbox.Dialect")
	schema    = flag.String("schema", "", "schema of the inbox and of the effects table")
	failing   = flag.Bool("failing", false, "make mailer and audit fail")
	eventTime = flag.Bool("event-time", false, "use WithEventTime")

	options    []inbox.Option
	subscribed = context.Background() // the broker's messages have its values
)

func main() {
	flag.Parse()

	db := must(sql.Open(*driver, *dsn))

	options = append(options, inbox.WithTable(*schema+".inbox"),
		inbox.WithSource(func(*message.Message) string { return "orders" }),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	if *eventTime {
		options = append(options, inbox.WithEventTime(timeOf))
	}

	ib := must(inbox.New(db, inbox.Dialect(*dialect), options...))
	check(ib.Migrate(context.Background()))

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router := must(message.NewRouter(message.RouterConfig{}, nil))

	for consumer, opts := range map[string][]inbox.SubscriberOption{
		"mailer": {
			inbox.WithOrderingKey(func(*message.Message) string { return "customer" }),
			inbox.WithMaxAttempts(100_000), inbox.WithBackoff(time.Second, time.Second),
		},
		"audit": {inbox.WithMaxAttempts(1)},
	} {
		router.AddConsumerHandler(consumer, "orders", must(ib.Subscriber(consumer, broker, opts...)), func(msg *message.Message) error {
			if *failing {
				return errors.New("provider is down")
			}

			return writeEffect(consumer, msg)
		}).AddMiddleware(ib.Middleware)
	}

	go func() { check(router.Run(subscribed)) }()

	<-router.Running()
	fmt.Println("running")

	bill := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return message.Messages{message.NewMessage(watermill.NewUUID(), nil)}, writeEffect("billing", msg)
	})

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		msg := message.NewMessage(lines.Text(), []byte(lines.Text()))

		outputs, err := bill(msg.Copy())
		if err != nil {
			fmt.Printf("error: %q\n", err)

			continue
		}

		check(broker.Publish("orders", msg))
		fmt.Println(message.Messages(outputs).IDs())
	}

	check(router.Close())
}

func timeOf(msg *message.Message) (time.Time, bool) {
	if strings.HasPrefix(msg.UUID, "epoch") {
		return time.Unix(0, 0), true
	}

	return time.Date(2026, time.January, 15, 0, 0, 0, 0, time.UTC), true
}

// writeEffect records the payload, and the time so that tests can check the order.
func writeEffect(consumer string, msg *message.Message) error {
	values := "($1, $2)"
	if *driver == "mysql" {
		values = "(?, ?)"
	}

	tx, _ := inbox.TxFromContext(msg.Context())
	_, err := tx.Exec("INSERT INTO "+*schema+".effects (event, note) VALUES "+values,
		consumer+" "+string(msg.Payload), fmt.Sprint(time.Now().UnixNano()))

	return err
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
