package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
)

// Topics. Both have orders: those that were placed, and those that were sent back.
const (
	ordersTopic  = "orders"
	returnsTopic = "returns"
)

type order struct {
	Number   int
	At       time.Time
	Customer string // an address of e-mail
	Article  string
	Cents    int
}

func (o order) String() string { return fmt.Sprintf("NO-%d", o.Number) }

var (
	customers = []string{
		"ann.kowalski@example.com", "b.okafor@example.org", "chiara@example.net", "dmitri.p@example.com", "elif@gmial.com", "frode.lie@example.org",
		"grace.h@example.net", "hiro@example.com", "ines.duarte@example.org", "jonas@example.net", "kofi@example.com",
	}
	articles = []string{"tent TARN-2", "stove EMBER", "rope 60 m", "headlamp LUX-400", "map of Hardanger", "gaiters, size M", "compass"}
)

func orderOf(number int, at time.Time) order {
	return order{number, at, customers[number*7%len(customers)], articles[number*5%len(articles)], 1490 + number*1310%24000}
}

// The numbers of the first orders of the last hour, of the first ones that come in later, and of the first returns.
const (
	firstNumber   = 48_200
	firstLater    = 53_200
	firstReturned = 41_900
)

// publishHistory publishes the orders and returns of the hour before a time. It returns when all consumers have handled or
// stored them.
func publishHistory(broker message.Publisher, until time.Time) error {
	var (
		all              errgroup.Group
		placed, returned = firstNumber, firstReturned
	)

	for minute := range 60 {
		start := until.Add(time.Duration(minute-60) * time.Minute)
		publishAll := func(topic string, number *int, n int) {
			for i := range n {
				o := orderOf(*number, start.Add(time.Duration(i)*time.Minute/time.Duration(n)))
				*number++

				all.Go(func() error { return publish(broker, topic, o) })
			}
		}

		publishAll(ordersTopic, &placed, 14+int(9*math.Sin(float64(minute)/7))+minute*minute%5)
		publishAll(returnsTopic, &returned, minute*minute%7/2+minute/25)
	}

	return all.Wait()
}

// publishMore publishes an order every two seconds.
func publishMore(ctx context.Context, broker message.Publisher) error {
	for number := firstLater; ; number++ {
		if err := publish(broker, ordersTopic, orderOf(number, time.Now())); err != nil {
			return err
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(2 * time.Second):
		}
	}
}

// publish sends an event that was made when the order was placed: a UUIDv7 begins with the time.
func publish(broker message.Publisher, topic string, o order) error {
	id := uuid.Must(uuid.NewV7())
	binary.BigEndian.PutUint64(id[:8], uint64(o.At.UnixMilli())<<16|uint64(binary.BigEndian.Uint16(id[6:8])))

	payload, err := json.Marshal(o)
	if err != nil {
		return err
	}

	msg := message.NewMessage(id.String(), payload)
	msg.Metadata.Set("event_type", map[string]string{ordersTopic: "order.placed", returnsTopic: "order.returned"}[topic])
	msg.Metadata.Set("customer", o.Customer)
	msg.Metadata.Set("correlation_id", fmt.Sprintf("web-%x", o.Number*7919))

	if o.Number%13 == 0 { // brokers deliver at least once
		return broker.Publish(topic, msg, msg.Copy())
	}

	return broker.Publish(topic, msg)
}

func customerOf(msg *message.Message) string { return msg.Metadata.Get("customer") }
