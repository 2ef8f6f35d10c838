package adoption_test

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// Pool has the methods of *pgxpool.Pool that the repositories call.
type Pool interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
}

type Charges struct {
	pool Pool // was *pgxpool.Pool
}

func newInboxOnPgx(pool *pgxpool.Pool) (*inbox.Inbox, *Charges, error) {
	db := sql.OpenDB(pgxinbox.Pipelined(stdlib.GetPoolConnector(pool)))
	db.SetMaxIdleConns(0)
	db.SetMaxOpenConns(int(pool.Config().MaxConns))

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithRetention(30*24*time.Hour), inbox.WithTxTimeout(40*time.Second),
		inbox.WithoutPreparedStatements())
	if err != nil {
		return nil, nil, err
	}

	return ib, &Charges{pool: pgxinbox.NewPool(ib, pool)}, nil
}
