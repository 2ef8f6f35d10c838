// Command shop serves a console with the situation that its flag -scene names. It has the flag -listen and the first
// line of _examples/console. A request for /publish?id=ID&payload=PAYLOAD sends a message to the consumer billing.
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
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

var scenes = map[string]func(s shop){
	// order-1 of billing and order-2 of mailer are handled, and each has a collision letter.
	"collisions": func(s shop) {
		s.collide("billing", "order-1")
		s.collide("mailer", "order-2")
	},
	// The collision letter of order-1 has outlived its event.
	"purged": func(s shop) {
		s.collide("billing", "order-1")

		for must(s.ib.Purge(s.ctx, time.Millisecond)) == 0 {
			time.Sleep(time.Millisecond)
		}
	},
	// order-1 is handled, order-2 waits for its last attempt, and order-3 is a dead letter. order-4 is handled, but the
	// broker rejects its output.
	"failures": func(s shop) {
		s.deliver("billing", "order-1", "placed", inbox.StateProcessed)
		s.deliver("billing", "order-2", "fail", inbox.StateWaiting)
		s.deliver("billing", "order-3", "reject", inbox.StateDead)
		s.deliver("billing", "order-4", "publish", inbox.StateWaiting)
	},
	// order-1 is a dead letter that fails again when it is requeued.
	"declined": func(s shop) {
		s.deliver("billing", "order-1", "fail", inbox.StateWaiting)
		must(s.ib.Requeue(s.ctx, inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "billing", ID: "order-1"})))
		s.deliver("billing", "order-1", "fail", inbox.StateDead)
	},
	// All 12 events become dead letters. The last event arrives after the minute for which failures are normal.
	"failing": func(s shop) {
		for i := range 11 {
			s.deliver("billing", fmt.Sprint("order-", i), "reject", inbox.StateDead)
		}

		time.AfterFunc(68*time.Second, func() { s.deliver("billing", "order-11", "reject", inbox.StateDead) })
	},
}

// shop runs the consumers billing, which stores its messages, and mailer, under the middleware alone. Each consumer has
// a topic of its name.
type shop struct {
	ctx    context.Context
	ib     *inbox.Inbox
	broker *gochannel.GoChannel
}

func main() {
	listen := flag.String("listen", "localhost:0", "address of the console")
	scene := flag.String("scene", "", "what has happened")
	flag.Parse()

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	folder := must(os.MkdirTemp("", "inbox-shop-"))
	defer os.RemoveAll(folder)

	db := must(sql.Open("sqlite", "file:"+filepath.Join(folder, "inbox.db")+
		"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)&_txlock=immediate"))
	ib := must(inbox.New(db, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{})))
	check(ib.Migrate(ctx))

	s := shop{ctx, ib, gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)}
	s.run()
	scenes[*scene](s)

	anybody := func(*http.Request) bool { return true }
	pages := must(console.New(ib, console.WithAuthorize(anybody), console.WithAuthorizeEdit(anybody),
		console.WithAuthorizeCancel(anybody), console.WithAuthorizeErase(anybody)))
	listener := must(net.Listen("tcp", *listen))
	fmt.Printf("Open http://%s/\n", listener.Addr())

	mux := http.NewServeMux()
	mux.Handle("/", pages)
	mux.HandleFunc("/publish", func(_ http.ResponseWriter, r *http.Request) {
		check(s.broker.Publish("billing", message.NewMessage(r.FormValue("id"), []byte(r.FormValue("payload")))))
	})

	go func() { check(http.Serve(listener, mux)) }()

	<-ctx.Done()
}

func (s shop) run() {
	invoices := must(s.ib.Publisher("invoices", downBroker{}))

	handle := func(msg *message.Message) error {
		switch string(msg.Payload) {
		case "fail":
			return errors.New("bank is down")
		case "reject":
			return inbox.Reject(msg.Context(), errors.New("card declined"))
		case "publish":
			return invoices.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
		case "slow":
			<-s.ctx.Done()

			return nil
		default:
			return nil
		}
	}

	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddPlugin(s.ib.Plugin)
	router.AddConsumerHandler("mailer", "mailer", s.broker, handle).AddMiddleware(s.ib.Middleware)
	must(s.ib.AddConsumerHandler(router, "billing", "billing", s.broker, handle,
		inbox.WithoutOrder(), inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Hour, time.Hour)))

	go func() { check(router.Run(s.ctx)) }()

	<-router.Running()
}

// deliver publishes a message, and waits until its event has a state.
func (s shop) deliver(consumer, id, payload string, state inbox.State) {
	check(s.broker.Publish(consumer, message.NewMessage(id, []byte(payload))))

	for ; ; time.Sleep(5 * time.Millisecond) {
		for _, err := range s.ib.Entries(s.ctx, inbox.Filter{Consumer: consumer, EventID: id, State: state}) {
			check(err)

			return
		}
	}
}

func (s shop) collide(consumer, id string) {
	s.deliver(consumer, id, "placed", inbox.StateProcessed)
	s.deliver(consumer, id, "paid", inbox.StateProcessed)
}

type downBroker struct{}

func (downBroker) Publish(string, ...*message.Message) error {
	return errors.New("the topic is missing")
}

func (downBroker) Close() error { return nil }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)

	return value
}
