// Command letters serves a console with 1,200 dead letters of one group. Each 70 of them share their DeadAt. It has the
// flag -listen and the first line of _examples/console.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

func main() {
	listen := flag.String("listen", "localhost:0", "address of the console")
	letters := flag.Int("letters", 1200, "number of dead letters")
	consumer := flag.String("consumer", "billing", "their consumer")
	payload := flag.String("payload", "", "their payload")
	flag.Parse()

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	folder := must(os.MkdirTemp("", "inbox-letters-"))
	defer os.RemoveAll(folder)

	db := must(sql.Open("sqlite", "file:"+filepath.Join(folder, "inbox.db")+
		"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)&_txlock=immediate"))
	ib := must(inbox.New(db, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{})))
	check(ib.Migrate(ctx))

	bury(ctx, ib, *letters, *consumer, *payload)
	must(db.ExecContext(ctx, `UPDATE inbox_payloads SET dead_at = (unixepoch() - 60 - (seq - 1) / 70) * 1000`))

	pages := must(console.New(ib, console.WithAuthorize(func(*http.Request) bool { return true })))
	listener := must(net.Listen("tcp", *listen))
	fmt.Printf("Open http://%s/\n", listener.Addr())

	go func() { check(http.Serve(listener, pages)) }()

	<-ctx.Done()
}

func bury(ctx context.Context, ib *inbox.Inbox, letters int, consumer, payload string) {
	router := message.NewDefaultRouter(watermill.NopLogger{})
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	decline := func(*message.Message) error { return errors.New("card declined") }

	must(ib.AddConsumerHandler(router, consumer, "orders", broker, decline, inbox.WithoutOrder(), inbox.WithMaxAttempts(1)))

	go func() { check(router.Run(ctx)) }()

	<-router.Running()

	for i := range letters {
		check(broker.Publish("orders", message.NewMessage(fmt.Sprint("order-", i), []byte(payload))))
	}

	check(router.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)

	return value
}
