package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// The audit table refuses large amounts, so such a payment fails after its handler has written and published.
const tables = `
CREATE TABLE IF NOT EXISTS balances (account text PRIMARY KEY, cents int);
CREATE TABLE IF NOT EXISTS entries (account text, reference text, cents int);
CREATE TABLE IF NOT EXISTS receipts (account text, reference text, cents int);
CREATE TABLE IF NOT EXISTS failures (handler text, reference text, PRIMARY KEY (handler, reference));
CREATE TABLE IF NOT EXISTS audit (account text, reference text, cents int CHECK (cents < 10000))`

// demo plays the shop's producers and receivers. A real service needs nothing from this file.
type demo struct {
	db        *sql.DB
	publisher message.Publisher
	account   string                // new in each run
	payments  chan *message.Message // that the shop has acked
	commands  chan *message.Message // that the shop has acked
	poisoned  chan *message.Message // that the failure router has acked
}

func newDemo(ctx context.Context, shop service, failures *message.Router, publisher message.Publisher) demo {
	must(shop.db.ExecContext(ctx, tables))

	d := demo{
		db:        shop.db,
		publisher: publisher,
		account:   watermill.NewULID(),
		payments:  make(chan *message.Message),
		commands:  make(chan *message.Message),
		poisoned:  make(chan *message.Message),
	}

	shop.router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(msg *message.Message) {
		acked := d.commands
		if marshaler.NameFromMessage(msg) == "payment" {
			acked = d.payments
		}

		go sendAfterAck(msg, acked)
	}))
	failures.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(msg *message.Message) {
		go sendAfterAck(msg, d.poisoned)
	}))

	return d
}

func sendAfterAck(msg *message.Message, acked chan<- *message.Message) {
	<-msg.Acked()

	acked <- msg
}

func (d demo) run(ctx context.Context, env environment) {
	accountant := must(env.subscriber("accountant"))
	defer func() { check(accountant.Close()) }()

	bookings := must(accountant.Subscribe(ctx, topic("booked")))

	reference := d.deliver("orders", 500, 3)
	fmt.Println("delivered a payment of 500 cents 3 times")
	fmt.Println("  booked:", await(bookings, reference).Cents, "cents")
	await(d.commands, reference)

	reference = d.deliver("refunds", 200, 2)
	fmt.Println("delivered a refund of 200 cents 2 times")
	fmt.Println("  booked:", await(bookings, reference).Cents, "cents")
	await(d.commands, reference)

	reference = d.deliver("orders", 99900, 1)
	fmt.Println("delivered a payment of 99900 cents, whose last write fails")
	fmt.Println("  poison:", await(d.poisoned, reference).Cents, "cents")

	var entries, receipts, failures, balance int

	check(d.db.QueryRowContext(ctx, `SELECT
		(SELECT count(*) FROM entries WHERE account = $1),
		(SELECT count(*) FROM receipts WHERE account = $1),
		(SELECT count(*) FROM failures WHERE reference = $2),
		(SELECT cents FROM balances WHERE account = $1)`,
		d.account, reference).Scan(&entries, &receipts, &failures, &balance))
	fmt.Printf("%d entries, %d receipts, %d failure, and a balance of %d cents\n", entries, receipts, failures, balance)
}

// deliver publishes copies of one event, and waits until the shop has acked each copy.
func (d demo) deliver(name string, cents, copies int) (reference string) {
	reference = watermill.NewULID()

	for range copies {
		msg := must(marshaler.Marshal(payment{d.account, reference, cents}))
		msg.Metadata.Set("event_id", reference) // without this, the message's UUID identifies the event
		check(d.publisher.Publish(topic(name), msg))
		await(d.payments, reference)
	}

	return reference
}

// await returns the payment with the reference, and skips other messages, such as those of an interrupted run.
func await(messages <-chan *message.Message, reference string) payment {
	var p payment

	for p.Reference != reference {
		select {
		case msg := <-messages:
			check(marshaler.Unmarshal(msg, &p))
			msg.Ack()
		case <-time.After(time.Minute):
			log.Fatal("no message has arrived for a minute")
		}
	}

	return p
}
