package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

// shop is a service with five consumers.
type shop struct {
	folder string
	db     *sql.DB
	inbox  *inbox.Inbox
	router *message.Router
	opened time.Time

	stop   context.CancelFunc
	closed chan struct{}
	ended  chan error // from the router, and from those who order
}

// openShop returns when the orders of the last hour were handled.
func openShop(ctx context.Context) (s *shop, err error) {
	s = &shop{opened: time.Now(), closed: make(chan struct{}), ended: make(chan error, 2)}
	if s.folder, err = os.MkdirTemp("", "inbox-console-"); err != nil {
		return nil, err
	}

	s.db, err = sql.Open("sqlite", "file:"+filepath.Join(s.folder, "shop.db")+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)&_txlock=immediate")
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.folder))
	}

	ctx, s.stop = context.WithCancel(ctx)
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})

	if err := s.start(ctx, broker); err != nil {
		return nil, errors.Join(err, s.db.Close(), os.RemoveAll(s.folder))
	}

	return s, nil
}

func (s *shop) start(ctx context.Context, broker *gochannel.GoChannel) (err error) {
	s.inbox, err = inbox.New(s.db, inbox.SQLite, inbox.WithRetention(30*24*time.Hour), inbox.WithBatching(64),
		inbox.WithLogger(watermill.NopLogger{})) // a logger would report each staged dead letter
	if err != nil {
		return err
	}

	if err := s.inbox.Migrate(ctx); err != nil {
		return err
	}

	if s.router, err = message.NewRouter(message.RouterConfig{}, watermill.NopLogger{}); err != nil {
		return err
	}

	s.router.AddPlugin(s.inbox.Plugin)

	var (
		anyOrder = inbox.WithoutOrder()
		later    = inbox.WithBackoff(20*time.Minute, time.Hour)
		soon     = inbox.WithBackoff(time.Millisecond, time.Millisecond) // so that there are dead letters at once
	)

	for consumer, c := range map[string]struct {
		topic   string
		handle  func(ctx context.Context, o order) error
		options []inbox.SubscriberOption
	}{
		"billing": {ordersTopic, s.charge, []inbox.SubscriberOption{anyOrder, later}},
		"mailer":  {ordersTopic, s.sendReceipt, []inbox.SubscriberOption{anyOrder, soon, inbox.WithMaxAttempts(3)}},
		"refunds": {returnsTopic, s.refund, []inbox.SubscriberOption{
			inbox.WithStoreOnFailure(), inbox.WithOrderingKey(customerOf), inbox.WithStrictOrder(), soon, inbox.WithMaxAttempts(5),
		}},
		"loyalty": {returnsTopic, s.takePointsBack, []inbox.SubscriberOption{anyOrder, soon, inbox.WithMaxAttempts(2)}},
	} {
		_, err := s.inbox.AddConsumerHandler(s.router, consumer, c.topic, broker, onOrder(c.handle), c.options...)
		if err != nil {
			return err
		}
	}

	// The warehouse is slow, so its transaction would keep the other consumers from writing.
	stored, err := s.inbox.Subscriber("warehouse", broker, later, inbox.WithConcurrency(3))
	if err != nil {
		return err
	}

	s.router.AddConsumerHandler("warehouse", ordersTopic, stored, onOrder(s.pick)).AddMiddleware(inbox.RecordErrors)

	go func() { s.ended <- s.router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-s.router.Running():
	case err := <-s.ended:
		return err
	}

	if err := publishHistory(broker, s.opened); err != nil {
		return err
	}

	go func() { s.ended <- publishMore(ctx, broker) }()

	return nil
}

func onOrder(handle func(context.Context, order) error) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		var o order
		if err := json.Unmarshal(msg.Payload, &o); err != nil {
			return inbox.Reject(msg.Context(), err)
		}

		return handle(msg.Context(), o)
	}
}

func (s *shop) close() error {
	s.stop()
	close(s.closed)

	err := s.router.Close()
	for range cap(s.ended) {
		err = errors.Join(err, ignoreEnd(<-s.ended))
	}

	return errors.Join(err, s.db.Close(), os.RemoveAll(s.folder))
}

func ignoreEnd(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}

	return err
}

func (s *shop) charge(ctx context.Context, o order) error {
	switch {
	case o.Number%97 == 0:
		return inbox.Reject(ctx, fmt.Errorf("charging order %s: card declined: expired", o))
	case o.Number%211 == 0:
		return inbox.Reject(ctx, fmt.Errorf("charging order %s: card declined: insufficient funds", o))
	case o.Number%41 == 0:
		return fmt.Errorf("charging order %s: payments API: status 503 Service Unavailable", o)
	default:
		return nil
	}
}

func (s *shop) refund(_ context.Context, o order) error {
	if o.Number%23 == 0 {
		return fmt.Errorf("refunding order %s: payments API: status 409 Conflict: charge ch_%x is disputed", o, o.Number*104_729)
	}

	return nil
}

func (s *shop) takePointsBack(_ context.Context, o order) error {
	if o.Number%59 == 0 {
		panic("negative points balance") // the event's history shows the stack trace
	}

	return nil
}

func (s *shop) sendReceipt(_ context.Context, o order) error {
	switch {
	case strings.HasSuffix(o.Customer, "gmial.com"):
		return fmt.Errorf("sending a receipt: smtp: 550 5.1.2 %s: no such domain", o.Customer)
	case o.Number%53 == 0:
		return fmt.Errorf("sending a receipt: dial tcp 10.2.0.%d:587: i/o timeout", o.Number%7)
	default:
		return nil
	}
}

// pick takes some seconds for each new order.
func (s *shop) pick(ctx context.Context, o order) error {
	if o.Number%67 == 0 {
		return fmt.Errorf("order %s: no stock of %s, more is on its way", o, o.Article)
	}

	if o.At.Before(s.opened) {
		return nil
	}

	select {
	case <-time.After(9 * time.Second):
		return nil
	case <-s.closed: // so that nobody waits for it after Ctrl-C
		return errors.New("the warehouse closes")
	case <-ctx.Done():
		return ctx.Err()
	}
}
