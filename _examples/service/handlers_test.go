package main

import (
	"net/http/httptest"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

func newOrder() *message.Message {
	return message.NewMessage(watermill.NewULID(), []byte(`{"order_id": "A1", "customer": "ann", "amount_cents": 1999}`))
}

func TestOrderIsChargedOnce(t *testing.T) {
	t.Parallel()

	env := inboxtest.New(t)
	env.Exec(t, `CREATE TABLE charges (order_id text, customer text, cents bigint)`)

	inboxtest.RequireOnce(t, env, billing{env.Inbox.DB()}.charge, newOrder(), inboxtest.Count(t, `SELECT count(*) FROM charges`))
}

// The handler of mails needs PostgreSQL, because inboxtest has a transaction open around it, and inbox.Once then uses a
// second connection.
func TestOrderIsMailedOnce(t *testing.T) {
	t.Parallel()

	service := &mailService{}
	server := httptest.NewServer(service)
	t.Cleanup(server.Close)

	env := inboxtest.NewWith(t, openTestDatabase(t, newDatabase(t)), inbox.Postgres)
	env.Exec(t, tables)

	inboxtest.RequireOnce(t, env, mailer{server.URL}.send, newOrder(), inboxtest.Count(t, `SELECT count(*) FROM mails`))

	if sent := service.sent(); len(sent) != 1 {
		t.Errorf("%d mails were sent, want 1", len(sent))
	}
}
