// Command tenants runs one handler for three shops, each of which has its own database. It needs only Go: the broker is
// in memory, and the databases are SQLite files.
//
//	go run . [-orders N]
//
// The orders of all shops come on one topic, several times each, and are charged in the database of their shop.
// Half-way, one database moves to another place. Its orders wait during the move, while the other shops continue. What
// was charged before the move is not charged again, because the inbox moves with the charges.
//
// The exit code is 0 on success, 1 if an order was charged twice or never, or 2 if the program could not run.
//
// Start reading in shops.go. move.go moves the database.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

const (
	topic  = "orders"
	copies = 2 // of each order, delivered concurrently
)

var names = []string{"berlin", "lisbon", "oslo"}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("tenants", flag.ContinueOnError)
	flags.SetOutput(stderr)
	orders := flags.Int("orders", 100, "`number` of orders per shop")

	if err := flags.Parse(args); err != nil {
		return 2
	}

	ok, err := demonstrate(ctx, *orders, stdout)

	switch {
	case err != nil:
		fmt.Fprintln(stderr, "tenants:", err)

		return 2
	case !ok:
		return 1
	default:
		return 0
	}
}

func demonstrate(ctx context.Context, orders int, stdout io.Writer) (ok bool, err error) {
	dir, err := os.MkdirTemp("", "tenants-")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(dir)

	s, err := openShops(ctx, dir, names...)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	err = withRouter(ctx, s, func(broker message.Publisher) error {
		if err := deliver(ctx, broker, 0, orders/2); err != nil {
			return err
		}

		moved := make(chan error, 1)
		go func() { moved <- s.move(ctx, "berlin", filepath.Join(dir, "moved.db")) }()

		return errors.Join(deliver(ctx, broker, orders/4, orders), <-moved) // overlaps with the first deliveries
	})
	if err != nil {
		return false, err
	}

	return report(ctx, s, orders, stdout)
}

// withRouter starts the router, calls fn, and stops the router.
func withRouter(ctx context.Context, s *shops, fn func(broker message.Publisher) error) error {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return err
	}

	// Publish returns when the order has been handled.
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})

	s.addBilling(router, broker)

	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return errors.Join(fn(broker), router.Close(), <-ended)
	case err := <-ended:
		return err
	}
}

// deliver publishes orders for every shop. All shops number their orders from one: an id only means something in its
// own database.
func deliver(ctx context.Context, broker message.Publisher, from, to int) error {
	var (
		deliveries sync.WaitGroup
		errs       = make(chan error, copies*len(names))
	)

	for _, name := range names {
		for range copies {
			deliveries.Go(func() {
				for i := from; i < to; i++ {
					if ctx.Err() != nil {
						errs <- context.Cause(ctx)

						return
					}

					id := fmt.Sprintf("order-%d", i+1)

					msg := message.NewMessage(id, []byte(id))
					msg.Metadata.Set(shopKey, name)

					if err := broker.Publish(topic, msg); err != nil {
						errs <- err

						return
					}
				}
			})
		}
	}

	deliveries.Wait()
	close(errs)

	return <-errs // nil if the channel is empty
}

// report prints whether each shop has charged each of its orders exactly once.
func report(ctx context.Context, s *shops, orders int, stdout io.Writer) (ok bool, err error) {
	ok = true

	for _, name := range names {
		var charges, distinct int

		err := s.open[name].db.QueryRowContext(ctx, `SELECT count(*), count(DISTINCT order_id) FROM charges`).Scan(&charges, &distinct)
		if err != nil {
			return false, err
		}

		fmt.Fprintf(stdout, "%-8s %4d charges, %d doubled, %d missing\n", name, charges, charges-distinct, orders-distinct)

		ok = ok && charges == orders && distinct == orders
	}

	if ok {
		fmt.Fprintln(stdout, "Kept: each order was charged once, in the database of its shop.")
	} else {
		fmt.Fprintln(stdout, "BROKEN.")
	}

	return ok, nil
}
