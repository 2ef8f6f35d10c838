// Command shop serves a console with the situation that its flag -scene names. It has the flag -listen and the first
// line of _examples/console. A request for /publish?id=ID&payload=PAYLOAD sends a message to the consumer billing,
// or to that of the parameter "to". The header X-User names the console's user.
package main

import (
	"cmp"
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
	// The consumer shipping retries order-1 to order-4 several times a second, for ever.
	"retrying": func(s shop) {
		s.add("shipping", inbox.WithMaxAttempts(1_000_000), inbox.WithBackoff(300*time.Millisecond, 300*time.Millisecond))

		for i := range 4 {
			s.deliver("shipping", fmt.Sprint("order-", i+1), "fail", inbox.StateWaiting)
		}
	},
	// Each attempt of shipping at its 30 events fails after 5 s, and the next attempt follows at once.
	"timeouts": func(s shop) {
		s.router.AddMiddleware(timeOut)
		check(s.ib.Pause(s.ctx, "shipping")) // or each message would wait for the attempt before it
		s.add("shipping", inbox.WithConcurrency(20), inbox.WithMaxAttempts(1_000_000), inbox.WithBackoff(time.Millisecond, time.Millisecond))

		for i := range 30 {
			check(s.broker.Publish("shipping", message.NewMessage(fmt.Sprint("order-", i+1), nil)))
		}

		check(s.ib.Resume(s.ctx, "shipping"))
	},
	// order-1 of shipping waits for a retry, which takes 5 s.
	"stuck": func(s shop) {
		s.router.AddMiddleware(timeOut)
		s.add("shipping", inbox.WithBackoff(time.Hour, time.Hour))
		s.deliver("shipping", "order-1", "placed", inbox.StateWaiting)
	},
	// mailer has refused order-1 after a call of Once, and has failed on order-2 with an error that quotes a customer.
	// billing has a dead letter, order-3, and a collision letter of order-4.
	"refused": func(s shop) {
		s.refuse("order-1", "ann")
		s.attemptOnce("order-2", "bob", func(context.Context) error { return errors.New("no mailbox for bob@example.com") })
		s.deliver("billing", "order-3", "reject", inbox.StateDead)
		s.collide("billing", "order-4")
	},
	// mailer has refused two payloads with the id order-1.
	"refused twice": func(s shop) {
		s.refuse("order-1", "ann")

		s.ib = newInbox(s.db) // the first inbox would delay the id for a minute
		s.refuse("order-1", "bob")
	},
	// The consumer loyalty has two dead letters that no handler has seen: a collision of order-1, and a message without
	// an id. billing has rejected order-2.
	"unattempted": func(s shop) {
		s.add("loyalty", inbox.WithCollisionDeadLetters())
		s.collide("loyalty", "order-1")
		check(s.broker.Publish("loyalty", message.NewMessage("", []byte("nameless"))))
		s.deliver("billing", "order-2", "reject", inbox.StateDead)
	},
	// order-1 is a dead letter of billing and of loyalty, and mailer has handled it.
	"shared": func(s shop) {
		s.add("loyalty")
		s.deliver("billing", "order-1", "reject", inbox.StateDead)
		s.deliver("loyalty", "order-1", "reject", inbox.StateDead)
		s.deliver("mailer", "order-1", "placed", inbox.StateProcessed)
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
	ctx      context.Context
	db       *sql.DB
	ib       *inbox.Inbox
	broker   *gochannel.GoChannel
	router   *message.Router
	invoices message.Publisher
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
	ib := newInbox(db)
	check(ib.Migrate(ctx))
	must(db.ExecContext(ctx, `CREATE TABLE mails (recipient TEXT)`))

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	s := shop{ctx, db, ib, broker, message.NewDefaultRouter(watermill.NopLogger{}), must(ib.Publisher("invoices", downBroker{}))}
	s.run()
	scenes[*scene](s)

	anybody := func(*http.Request) bool { return true }
	pages := must(console.New(ib, console.WithAuthorize(anybody), console.WithAuthorizeEdit(anybody),
		console.WithAuthorizeCancel(anybody), console.WithAuthorizeErase(anybody),
		console.WithUser(func(r *http.Request) string { return r.Header.Get("X-User") })))
	listener := must(net.Listen("tcp", *listen))
	fmt.Printf("Open http://%s/\n", listener.Addr())

	mux := http.NewServeMux()
	mux.Handle("/", pages)
	mux.HandleFunc("/publish", func(_ http.ResponseWriter, r *http.Request) {
		check(s.broker.Publish(cmp.Or(r.FormValue("to"), "billing"), message.NewMessage(r.FormValue("id"), []byte(r.FormValue("payload")))))
	})

	go func() { check(http.Serve(listener, mux)) }()

	<-ctx.Done()
}

func (s shop) handle(msg *message.Message) error {
	switch string(msg.Payload) {
	case "fail", "fail again":
		return errors.New("bank is down")
	case "reject":
		return inbox.Reject(msg.Context(), errors.New("card declined"))
	case "publish":
		return s.invoices.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
	case "slow":
		<-s.ctx.Done()

		return nil
	default:
		return nil
	}
}

func (s shop) run() {
	s.router.AddPlugin(s.ib.Plugin)
	s.router.AddConsumerHandler("mailer", "mailer", s.broker, s.handle).AddMiddleware(s.ib.Middleware)
	must(s.ib.AddConsumerHandler(s.router, "billing", "billing", s.broker, s.handle,
		inbox.WithoutOrder(), inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Hour, time.Hour)))

	go func() { check(s.router.Run(s.ctx)) }()

	<-s.router.Running()
}

// add runs a further consumer that stores its messages.
func (s shop) add(consumer string, opts ...inbox.SubscriberOption) {
	must(s.ib.AddConsumerHandler(s.router, consumer, consumer, s.broker, s.handle, append(opts, inbox.WithoutOrder())...))
	check(s.router.RunHandlers(s.ctx))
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

func newInbox(db *sql.DB) *inbox.Inbox {
	return must(inbox.New(db, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{}), inbox.WithConsumer(consumerOf)))
}

// consumerOf gives mailer the messages that no router has delivered.
func consumerOf(msg *message.Message) string {
	return cmp.Or(message.HandlerNameFromCtx(msg.Context()), "mailer")
}

// attemptOnce delivers a message to mailer that fails, and never comes back.
func (s shop) attemptOnce(id, payload string, fail func(context.Context) error) {
	handler := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, fail(msg.Context()) })

	if _, err := handler(message.NewMessage(id, []byte(payload))); err == nil {
		log.Fatalf("%s was handled", id)
	}
}

// refuse leaves a step result and the letter of a refused event.
func (s shop) refuse(id, payload string) {
	// On SQLite, Once cannot run under the middleware, so the result is planted.
	key := inbox.KeyOf(inbox.Event{Consumer: "mailer", ID: id})
	must(s.ib.DB().ExecContext(s.ctx,
		`INSERT OR IGNORE INTO inbox_steps VALUES (?, 'address', CAST('ann@example.com' AS BLOB), unixepoch() * 1000)`, key[:]))

	s.attemptOnce(id, payload, func(context.Context) error {
		_, err := s.ib.DB().ExecContext(context.Background(), `INSERT INTO mails VALUES ('ann')`)

		return err
	})
}

// timeOut fails outside the transaction, which would block every other write on SQLite.
func timeOut(message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		select {
		case <-time.After(5 * time.Second):
		case <-msg.Context().Done():
		}

		return nil, errors.New("the carrier does not answer")
	}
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
