package remedies_test

import (
	"context"
	"crypto/rand"
	"database/sql"

	"github.com/watermill-inbox/inbox"
)

func invite(ctx context.Context, mailLink sendFunc, saveToken func(ctx context.Context, token string) error) error {
	event, _ := inbox.EventFromContext(ctx)

	token, err := inbox.Once(ctx, "token", func(context.Context) ([]byte, error) { return []byte(rand.Text()), nil })
	if err != nil {
		return err
	}

	_, err = inbox.Once(ctx, "mail", func(ctx context.Context) ([]byte, error) {
		return nil, mailLink(ctx, string(token), inbox.KeyOf(event).String())
	})
	if err != nil {
		return err
	}

	return inbox.InTx(ctx, func(*sql.Tx) error { return saveToken(ctx, string(token)) })
}
