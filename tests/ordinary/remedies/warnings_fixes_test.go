package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestFixesInWarnings(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "early-unlock",
		sections: []string{"docs/warnings.md#early-unlock"},
		engines:  []testdb.Engine{testdb.MySQL, testdb.PQ}, // SQLite has no locks to release
		run:      depositAfterReadingAndLocking,
		problem:  "balance [4], serializable: true",
		want:     "balance [4], serializable: false",
	}, {
		name:     "second-subscription",
		sections: []string{"docs/warnings.md#second-subscription"},
		run:      nameBothSubscriptions,
		problem:  "4 effects, 1 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "already-acked",
		sections: []string{"docs/warnings.md#already-acked"},
		run:      republishAfterRemovingInstantAck,
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "lost-after-ack",
		sections: []string{"docs/warnings.md#lost-work"},
		run:      republishAfterRemovingOwnAck,
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "already-acked under Subscriber",
		sections: []string{"docs/warnings.md#already-acked"},
		run:      forgetAnOrderAckedUnderSubscriber,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a trigger that reads other rows",
		sections: []string{"docs/mysql.md#isolation-levels"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      copyABalanceInATrigger,
		problem:  "[0]",
		want:     "[7]",
	}, {
		name:     "a handler that runs USE",
		sections: []string{"docs/mysql.md#mysql-and-mariadb"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      chargeAfterChangingTheDatabase,
		want:     allOnce,
	}})
}

// depositAfterReadingAndLocking loses updates unless its lock works. FOR UPDATE works too, but on MySQL it leads to
// SERIALIZABLE, where the first read also locks its row.
func depositAfterReadingAndLocking(t *testing.T, s *shop) string {
	accounts := s.createLayersAccounts()

	balanceOf := "SELECT balance FROM " + accounts + " WHERE id = "

	lock := balanceOf + "1 FOR UPDATE"
	if s.follows {
		lock = "UPDATE " + accounts + " SET version = version + 1 WHERE id = 1"
	}

	s.open()
	s.start(func(msg *message.Message) error {
		ctx := msg.Context()
		if err := s.repo.QueryRowContext(ctx, balanceOf+"2").Scan(new(int)); err != nil {
			return err
		}

		if _, err := s.repo.ExecContext(ctx, lock); err != nil {
			return err
		}

		var balance int
		if err := s.repo.QueryRowContext(ctx, balanceOf+"1").Scan(&balance); err != nil {
			return err
		}

		return s.exec(ctx, fmt.Sprintf("UPDATE %s SET balance = %d WHERE id = 1", accounts, balance+1))
	})
	s.deliver(newOrder(0), newOrder(1), newOrder(2), newOrder(3))

	serializable := slices.Contains(s.warnings(), "serializable-handler")

	return fmt.Sprintf("balance %v, serializable: %t", s.db.Lines(t, balanceOf+"1"), serializable)
}

// subscribeAsConsumer adds a handler with its own Subscriber, and returns its queue.
func (s *shop) subscribeAsConsumer(consumer, effect string) running.Broker {
	queue := running.NewBroker()
	subscriber := s.subscriber(consumer, queue)
	s.middlewares = nil
	s.router.AddConsumerHandler(consumer, "orders", subscriber, func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			return s.pool.WriteEffect(msg.Context(), tx, effect+string(msg.Payload))
		})
	})

	return queue
}

func nameBothSubscriptions(t *testing.T, s *shop) string {
	handled := newOrder(0)
	later := newOrder(1)

	old := s.openCareless()
	queue := old.subscribeAsConsumer("billing", "invoice")
	stop := old.run()
	queue.Deliver(t, handled.Copy())
	s.db.AwaitEmptyQueue(t)
	stop()

	s.open(inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Consumer = "billing"

		return ev, s.follows
	}))

	invoices := s.subscribeAsConsumer("invoicing", "invoice")
	parcels := s.subscribeAsConsumer("shipping", "parcel")
	s.run()
	invoices.Deliver(t, handled.Copy(), later.Copy())
	parcels.Deliver(t, handled.Copy(), later.Copy())
	s.db.AwaitEmptyQueue(t)

	return s.summary()
}

func republishAfterRemovingInstantAck(_ *testing.T, s *shop) string {
	old := s.openCareless()
	old.middlewares = []message.HandlerMiddleware{unnoticed(middleware.InstantAck), old.ib.Middleware}

	return s.republishOrderLostBy(old, old.charge, "already-acked")
}

func republishAfterRemovingOwnAck(_ *testing.T, s *shop) string {
	old := s.openCareless()
	old.middlewares = []message.HandlerMiddleware{old.ib.Middleware}

	return s.republishOrderLostBy(old, old.ackDeliveredAndFail(), "lost-after-ack")
}

// republishOrderLostBy lets old lose an order and log the warning. It then delivers that order to the README's service.
func (s *shop) republishOrderLostBy(old *shop, h message.NoPublishHandlerFunc, warning string) string {
	order := newOrder(0)

	stop := old.start(h)
	old.deliver(order)
	old.awaitWarning(warning)
	stop()
	require.Equal(s.t, "effects before the fix", len(s.db.Effects(s.t)), 0)

	s.open()
	s.start(s.charge)
	s.deliver(order)

	return s.summary()
}

func forgetAnOrderAckedUnderSubscriber(t *testing.T, s *shop) string {
	order := newOrder(0)

	old := s.openCareless()
	queue := old.subscribeAsConsumer("billing", "invoice")
	old.middlewares = []message.HandlerMiddleware{unnoticed(middleware.InstantAck), old.ib.Middleware}
	stop := old.run()
	queue.Deliver(t, order.Copy())
	old.awaitWarning("already-acked")
	s.db.AwaitEmptyQueue(t)
	stop()

	s.open()

	if s.follows {
		s.forgetBillingOf(order)
	}

	queue = s.subscribeAsConsumer("billing", "invoice")
	s.run()
	queue.Deliver(t, order.Copy())
	s.db.AwaitEmptyQueue(t)

	return s.summary()
}

// copyABalanceInATrigger returns what a trigger sees of a deposit that commits after the handler's first read.
func copyABalanceInATrigger(t *testing.T, s *shop) string {
	accounts := s.createLayersAccounts()
	statements := s.db.Table("statements")
	s.db.Exec(t, "CREATE TABLE "+statements+" (balance int)")
	s.db.Exec(t, "CREATE TRIGGER "+s.db.Table("fill")+" BEFORE INSERT ON "+statements+" FOR EACH ROW BEGIN "+
		"DECLARE seen int; SELECT balance INTO seen FROM "+accounts+" WHERE id = 1; SET NEW.balance = seen; END")

	s.open(s.ifFollowing(inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelSerializable}))...)

	s.startCalm(func(msg *message.Message) error {
		ctx := msg.Context()
		read := s.repo.QueryRowContext(ctx, "SELECT balance FROM "+accounts+" WHERE id = 2").Scan(new(int))
		_, deposit := s.db.ExecContext(t.Context(), "UPDATE "+accounts+" SET balance = 7 WHERE id = 1")
		_, insert := s.repo.ExecContext(ctx, "INSERT INTO "+statements+" VALUES (NULL)")

		return errors.Join(read, deposit, insert)
	})
	s.deliver(newOrder(0))

	return fmt.Sprint(s.db.Lines(t, "SELECT balance FROM "+statements))
}

func chargeAfterChangingTheDatabase(_ *testing.T, s *shop) string {
	s.open(inbox.WithTable(s.db.Schema + ".inbox"))

	return s.runLayersDay(func(ctx context.Context, order string) error {
		_, err := s.repo.ExecContext(ctx, "USE information_schema")

		return errors.Join(err, s.write(ctx, order))
	})
}
