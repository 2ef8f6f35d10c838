package remedies_test

import (
	"context"
	"crypto/rand"
	"database/sql"

	"github.com/watermill-inbox/inbox"
)

type guest interface {
	LookUpName(ctx context.Context) (string, error)                         // a query with its own timeout
	MailLink(ctx context.Context, name, token, idempotencyKey string) error // a call with its own timeout
	SaveToken(ctx context.Context, token string) error
}

func invite(ctx context.Context, g guest) error {
	event, _ := inbox.EventFromContext(ctx)

	// This stores the token as clear text. For a secret, call tokenOf instead.
	token, err := inbox.Once(ctx, "token", func(context.Context) ([]byte, error) { return []byte(rand.Text()), nil })
	if err != nil {
		return err
	}

	name, err := inbox.Once(ctx, "name", func(ctx context.Context) ([]byte, error) {
		name, err := g.LookUpName(inbox.WithoutTx(ctx))
		if err != nil && ctx.Err() == nil { // the name is optional, and the fallback must stay equal too
			return []byte("guest"), nil
		}

		return []byte(name), err
	})
	if err != nil {
		return err
	}

	_, err = inbox.Once(ctx, "mail", func(ctx context.Context) ([]byte, error) {
		return nil, g.MailLink(ctx, string(name), string(token), inbox.KeyOf(event).String())
	})
	if err != nil {
		return err
	}

	return inbox.InTx(ctx, func(*sql.Tx) error { return g.SaveToken(ctx, string(token)) })
}
