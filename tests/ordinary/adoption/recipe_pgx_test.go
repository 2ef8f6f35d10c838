package adoption_test

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

type Charges struct {
	pool *pgxinbox.Pool // was *pgxpool.Pool
}

func newInboxOnPgx(pool *pgxpool.Pool) (*inbox.Inbox, *Charges, error) {
	ib, joined, err := pgxinbox.New(pool)
	if err != nil {
		return nil, nil, err
	}

	return ib, &Charges{pool: joined}, nil
}
