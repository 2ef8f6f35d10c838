package remedies_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// This file has the services of TestAdviceInErrors.

func auditBehindOwnLock(s *auditedShop) {
	deposit := "UPDATE " + s.createLayersAccounts() + " SET balance = balance + 1 WHERE id = 1"

	s.openOrdinary()
	s.serve(func(msg *message.Message) error {
		if _, err := s.repo.ExecContext(msg.Context(), deposit); err != nil {
			return err
		}

		ctx := s.contextIfFollowing(msg)
		if _, err := s.repo.ExecContext(ctx, deposit); err != nil {
			return err
		}

		return s.auditOn(ctx, s.repo, msg)
	}, s.bill)
}

// openOnAPoolOf gives the service one connection, or the advised number if it follows the advice.
func (s *auditedShop) openOnAPoolOf(advised int) {
	if s.follows {
		s.pool.SetMaxOpenConns(advised)
	} else {
		s.pool.SetMaxOpenConns(1)
		s.pool.SetDuration(s.t, "Bypass", 5*time.Millisecond)
	}

	s.openOrdinary()
}

func auditOnAFullPool(s *auditedShop) {
	s.openOnAPoolOf(1)
	s.serve(func(msg *message.Message) error { return s.auditOn(s.contextIfFollowing(msg), s.repo, msg) }, s.bill)
}

func readOnAFullPool(s *auditedShop) {
	s.openOnAPoolOf(3)
	s.serve(func(msg *message.Message) error {
		return s.repo.QueryRowContext(inbox.WithoutTx(msg.Context()), "SELECT 1").Scan(new(int))
	}, s.audit, s.bill)
}

func auditInOwnTx(s *auditedShop) {
	s.openOrdinary()
	s.serve(func(msg *message.Message) error {
		audit := func(tx *sql.Tx) error { return s.auditOn(msg.Context(), tx, msg) }

		return s.inLayersTx(s.contextIfFollowing(msg), nil, audit)
	}, s.bill)
}

// inAGoroutine returns a step that runs h on another goroutine, and waits for it.
func inAGoroutine(h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error { return <-running.Go(func() error { return h(msg) }) }
}

// openForTransfers returns a repository method that calls between in the middle of its transaction.
func (s *auditedShop) openForTransfers() func(ctx context.Context, between func(*sql.Tx) error) error {
	accounts := s.createLayersAccounts()

	s.pool.SetDuration(s.t, "Turn", time.Millisecond)
	s.pool.SetDuration(s.t, "LongTurn", time.Millisecond)
	s.openOrdinary()

	return func(ctx context.Context, between func(*sql.Tx) error) error {
		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			_, debitErr := tx.ExecContext(ctx, "UPDATE "+accounts+" SET balance = balance - 1 WHERE id = 1")
			betweenErr := between(tx)
			_, creditErr := tx.ExecContext(ctx, "UPDATE "+accounts+" SET balance = balance + 1 WHERE id = 2")

			return cmp.Or(debitErr, betweenErr, creditErr)
		})
	}
}

func auditOnTheSameTx(s *auditedShop) {
	transfer := s.openForTransfers()

	s.serve(func(msg *message.Message) error {
		return transfer(msg.Context(), func(tx *sql.Tx) error {
			audit := s.audit
			if s.follows {
				audit = func(msg *message.Message) error { return s.auditOn(msg.Context(), tx, msg) }
			}

			return inAGoroutine(audit)(msg)
		})
	}, s.bill)
}

func auditAfterTheTx(s *auditedShop) {
	transfer := s.openForTransfers()

	during, after := inAGoroutine(s.audit), inSteps()
	if s.follows {
		during, after = after, during
	}

	s.serve(func(msg *message.Message) error {
		return transfer(msg.Context(), func(*sql.Tx) error { return during(msg) })
	}, after, s.bill)
}

// inOneInTx returns a step that runs the steps in inbox.InTx.
func inOneInTx(steps ...message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return inSteps(steps...)(msg) })
	}
}

// inAFailedInTx returns an optional step that fails after h.
func inAFailedInTx(h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		_ = inOneInTx(h, func(*message.Message) error { return errors.New("not due") })(msg)

		return nil
	}
}

func (s *auditedShop) invoice(msg *message.Message) error {
	return s.events.Publish("invoices", newOutputOf(msg))
}

// remindInsideInTx publishes a second invoice, which the failure of its InTx must drop.
func remindInsideInTx(s *auditedShop) {
	remind := inAGoroutine(s.invoice)
	if s.follows {
		remind = s.invoice
	}

	s.openOrdinary()
	s.serve(inAFailedInTx(remind), s.audit, s.bill)
}

func invoiceAfterInTx(s *auditedShop) {
	during, after := inAGoroutine(s.invoice), inSteps()
	if s.follows {
		during, after = after, during
	}

	s.openOrdinary()
	s.serve(inAFailedInTx(during), after, s.audit, s.charge, s.failOnce)
}

func withShortBackoff() inbox.SubscriberOption {
	return inbox.WithBackoff(time.Millisecond, 20*time.Millisecond)
}

func auditInASecondInTx(s *auditedShop) {
	s.openOrdinary()

	if !s.follows {
		s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}
	}

	s.startStoredBilling(inSteps(inOneInTx(s.chargeWithOutput), inOneInTx(s.audit), s.failOnce), withShortBackoff())
}

// auditFirst is a middleware that calls InTx.
func (s *auditedShop) auditFirst(h message.HandlerFunc) message.HandlerFunc {
	return running.Before(inOneInTx(s.audit))(h)
}

func auditOutsideTheHandler(s *auditedShop) {
	s.openOrdinary()

	h := s.bill
	if s.follows {
		h = inSteps(inOneInTx(s.audit), s.bill)
	} else {
		s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), s.auditFirst, s.ib.Middleware}
	}

	s.addRetried(h, withShortBackoff())
	s.run()
}

func auditBeforeTheInbox(s *auditedShop) {
	s.openOrdinary()

	if s.follows {
		s.middlewares = append(s.middlewares, s.auditFirst)
	} else {
		s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), s.auditFirst, s.ib.Middleware}
	}

	s.startStoredBilling(s.bill, withShortBackoff())
}

// retryForATenant stores the messages in a central database. The shop's database belongs to the tenant.
func retryForATenant(s *auditedShop) {
	centralDB := testdb.Open(s.t, s.db.Engine)
	central := centralDB.New(s.t, inbox.WithLogger(s.log))
	h := inSteps(s.audit, s.bill)

	s.openOrdinary()
	s.middlewares[1] = inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return s.ib, nil })
	s.afterDay = func() { centralDB.AwaitEmptyQueue(s.t) }

	if s.follows {
		stored, err := central.Subscriber("billing", s.source, withShortBackoff())
		require.OK(s.t, err)
		s.router.AddConsumerHandler("billing", "orders", stored, h)
	} else {
		_, err := central.AddConsumerHandler(s.router, "billing", "orders", s.source, h)
		require.OK(s.t, err)
	}

	s.run()
}

// payOnce lets a provider write the audit row, so that a repeated call shows in the summary.
func (s *auditedShop) payOnce(msg *message.Message) error {
	_, err := inbox.Once(msg.Context(), "pay", func(context.Context) ([]byte, error) {
		return []byte("receipt"), s.auditOn(s.t.Context(), s.db.DB, msg)
	})

	return err
}

func payOnAFullPool(s *auditedShop) {
	s.openOnAPoolOf(2 * orders)
	s.serve(s.payOnce, s.bill)
}

func payWithOneWriter(s *auditedShop) {
	s.openOrdinary()

	if s.follows {
		s.middlewares = s.middlewares[:1]
		s.startStoredBilling(inSteps(s.payOnce, inOneInTx(s.bill)), withShortBackoff())
	} else {
		s.serve(s.payOnce, s.bill)
	}
}

// invoiceToARefusingBroker repairs the broker only when all orders have left their queue.
func invoiceToARefusingBroker(s *auditedShop) {
	s.afterDay = s.failOutputs("message too large")
	s.openOrdinary()

	if !s.follows {
		s.middlewares = s.middlewares[1:]
	}

	s.serve(s.audit, s.bill)
}
