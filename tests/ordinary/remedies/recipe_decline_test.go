package remedies_test

import (
	"context"
	"database/sql"
	"errors"

	"github.com/watermill-inbox/inbox"
)

func bookOrDecline(ctx context.Context, book, decline func(context.Context) error) error {
	err := inbox.InTx(ctx, func(*sql.Tx) error { return book(ctx) })
	if errors.Is(err, errSoldOut) { // any other error needs a retry
		return decline(ctx)
	}

	return err
}

var errSoldOut = errors.New("sold out")
