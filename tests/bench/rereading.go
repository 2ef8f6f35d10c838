package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

// rereader reads again after a write, which MySQL's default isolation level would answer from an outdated snapshot.
var rereader = adopter{"GORM reads around a Create", "bench.payments", 1, [2]float64{}, func(ctx context.Context, app application, id string) error {
	find := func(account int) error {
		return app.orm.WithContext(ctx).Table("bench.balances").Take(new(struct{ ID, Amount int }), account).Error
	}

	account := rand.IntN(accounts - 1)

	return firstOf(find(account), createPayments(1)(ctx, app, id), find(account+1))
}}

// rereading compares the rereader on the pool and under the inbox. `make bench_released` gives the same ratios for a release.
func rereading(ctx context.Context, b bench) error {
	for _, driver := range b.drivers {
		for _, rtt := range b.rtts {
			if err := compareRereader(ctx, b, driver, rtt); err != nil {
				return err
			}
		}
	}

	return nil
}

func compareRereader(ctx context.Context, b bench, driver string, rtt time.Duration) (err error) {
	const inFlight = 16

	l := &backlog{route: &brokerRoute{publisher: gochannel.NewGoChannel(gochannel.Config{}, nil)}}

	if l.db, err = b.openRemote(driver, rtt); err != nil {
		return err
	}
	defer l.db.Close()

	if err := createShop(ctx, l.db); err != nil {
		return err
	}

	plain, plainErr := rereader.on(l, l.db, l.route.publisher)
	alone, aloneErr := rereader.behindInbox(l, l.db)
	batched, batchedErr := rereader.behindInbox(l, l.db, inbox.WithBatching(256))

	if err := firstOf(plainErr, aloneErr, batchedErr); err != nil {
		return err
	}

	through := func(name string, handler message.HandlerFunc) variant {
		return variant{name: name, run: each(inFlight, b.duration, func(ctx context.Context, id string) error {
			_, err := handler(message.NewMessageWithContext(ctx, id, nil))

			return err
		})}
	}

	_, err = b.compare(ctx, comparison{
		title: fmt.Sprintf("%s, %s, %d ms", driver, rereader.name, rtt.Milliseconds()), reset: l.reset,
		variants: []variant{through("no inbox", plain), through("inbox", alone), through("inbox, batched", batched)},
	})

	return err
}
