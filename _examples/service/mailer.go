package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// addMailer adds a handler that calls a slow service. Its messages are stored first, and no transaction is open meanwhile.
func addMailer(ib *inbox.Inbox, router *message.Router, orders message.Subscriber, cfg config) error {
	stored, err := ib.Subscriber("mailer", orders, inbox.WithConcurrency(8))
	if err != nil {
		return err
	}

	router.AddConsumerHandler("mailer", "orders", stored, mailer{cfg.mailURL}.send).AddMiddleware(inbox.RecordErrors)

	return nil
}

// mailer sends mails with a service that has this URL.
type mailer struct{ url string }

// send calls the service first, without a transaction, and then records that in one.
func (m mailer) send(msg *message.Message) error {
	ctx := msg.Context()

	o, err := orderIn(msg)
	if err != nil {
		return inbox.Reject(ctx, err)
	}

	event, ok := inbox.EventFromContext(ctx)
	if !ok {
		return errors.New("no inbox in front of this handler")
	}

	receipt, err := inbox.Once(ctx, "mail", func(ctx context.Context) ([]byte, error) {
		return m.post(ctx, inbox.KeyOf(event).String(), "Thank you for order "+o.ID)
	})
	if err != nil {
		return err // the next attempt comes after a pause
	}

	return inbox.InTx(ctx, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO mails (order_id, receipt) VALUES ($1, $2)`, o.ID, string(receipt))
		return err
	})
}

var client = &http.Client{Timeout: 10 * time.Second}

// post sends a mail, unless the service has sent one with this idempotency key before. It returns the receipt.
func (m mailer) post(ctx context.Context, key, text string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, m.url, strings.NewReader(text))
	if err != nil {
		return nil, err
	}

	request.Header.Set("Idempotency-Key", key)

	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode/100 != 2 { // many answer 202
		return nil, fmt.Errorf("the mail service responded with %s", response.Status)
	}

	return io.ReadAll(response.Body)
}
