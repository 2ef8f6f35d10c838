package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestANewRowsIDInACall(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "from a handler under the middleware",
		sections: []string{"docs/handlers.md#what-survives-a-rollback"},
		run:      invoiceLink{}.run,
		problem:  "1 mails, the link works: false",
		want:     "1 mails, the link works: true",
	}, {
		name:     "from a slow handler",
		sections: []string{"docs/remote-calls.md#tokens-and-other-values-that-change"},
		run:      invoiceLink{isSlow: true}.run,
		problem:  "1 mails, the link works: false",
		want:     "1 mails, the link works: true",
	}})
}

// invoiceLink mails a link to a new invoice. The first attempt fails after its last step.
type invoiceLink struct{ isSlow bool }

func (l invoiceLink) run(t *testing.T, s *shop) string {
	var box mailbox

	invoices := s.db.Table("invoices")
	serial := map[inbox.Dialect]string{inbox.Postgres: "serial", inbox.MySQL: "int AUTO_INCREMENT", inbox.SQLite: "integer"}
	s.db.Exec(t, "CREATE TABLE "+invoices+" (id "+serial[s.db.Engine.Dialect]+" PRIMARY KEY, amount int)")

	mail := func(ctx context.Context, id message.Payload) error {
		_, err := inbox.Once(ctx, "mail", func(ctx context.Context) ([]byte, error) {
			return nil, box.send(ctx, string(id), watermill.NewUUID())
		})

		return err
	}

	bill := func(msg *message.Message) error {
		ctx := msg.Context()

		return inbox.InTx(ctx, func(*sql.Tx) error {
			id, err := s.insertInvoice(ctx, invoices)

			switch {
			case err != nil:
			case s.follows:
				err = s.events.Publish("invoiced", message.NewMessageWithContext(ctx, watermill.NewULID(), id))
			default:
				err = mail(ctx, id)
			}

			return errors.Join(err, s.failOnce(msg))
		})
	}

	s.openForSlowHandler()

	if l.isSlow {
		s.addSlowHandler(bill)
	} else {
		s.router.AddConsumerHandler("billing", "orders", s.source, bill)
	}

	invoiced := running.NewBroker()
	stored := s.subscriber("mailer", invoiced)
	s.router.AddConsumerHandler("mailer", "invoiced", stored, func(msg *message.Message) error { return mail(msg.Context(), msg.Payload) })
	s.run()
	s.deliver(newOrder(0))
	s.db.AwaitEmptyQueue(t)

	if s.follows {
		require.Eventually(t, "the event", func() bool { return s.broker.Distinct("invoiced") > 0 })
	}

	for _, msg := range s.broker.On("invoiced") {
		invoiced.Deliver(t, msg.Copy())
	}

	s.db.AwaitEmptyQueue(t)
	box.mu.Lock()
	defer box.mu.Unlock()

	return fmt.Sprint(len(box.tokens), " mails, the link works: ", slices.Equal(s.db.Lines(t, "SELECT id FROM "+invoices), box.tokens))
}

func (s *shop) insertInvoice(ctx context.Context, invoices string) (id message.Payload, err error) {
	insert := "INSERT INTO " + invoices + " (amount) VALUES (1)"
	if s.db.Engine.Dialect == inbox.Postgres {
		err = s.repo.QueryRowContext(ctx, insert+" RETURNING id").Scan((*[]byte)(&id))

		return id, err
	}

	result, err := s.repo.ExecContext(ctx, insert)
	if err != nil {
		return nil, err
	}

	number, err := result.LastInsertId()

	return fmt.Append(nil, number), err
}
