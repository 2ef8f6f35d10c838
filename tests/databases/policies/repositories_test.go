package policies_test

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// signer signs as the tenant of its context.
type signer = func(ctx context.Context) error

// repository returns a signer on the inbox or, if ib is nil, on the plain pool.
type repository func(s *shop, ib *inbox.Inbox) signer

const setLocally = "SELECT set_config('app.tenant', $1, true)"

func (s *shop) dbOf(ib *inbox.Inbox) *sql.DB {
	if ib == nil {
		return s.db
	}

	return ib.DB()
}

func byRecipe(s *shop, ib *inbox.Inbox) signer {
	return func(ctx context.Context) error {
		return asTenant(ctx, s.dbOf(ib), tenantOf(ctx), func(tx *sql.Tx) error { return s.signOn(ctx, tx) })
	}
}

func byTxFromContext(s *shop, ib *inbox.Inbox) signer {
	return func(ctx context.Context) error {
		tx, ok := inbox.TxFromContext(ctx)
		if !ok {
			return byRecipe(s, ib)(ctx)
		}

		if _, err := tx.ExecContext(ctx, setLocally, tenantOf(ctx)); err != nil {
			return err
		}

		return s.signOn(ctx, tx)
	}
}

func byPgxRecipe(s *shop, ib *inbox.Inbox) signer {
	var pool interface {
		Begin(ctx context.Context) (pgx.Tx, error)
	} = s.pool
	if ib != nil {
		pool = pgxinbox.NewPool(ib, s.pool)
	}

	return func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, setLocally, tenantOf(ctx)); err != nil {
				return err
			}

			_, err := tx.Exec(ctx, s.sign, "by "+tenantOf(ctx))

			return err
		})
	}
}

// The other repositories rely on a hook.

func byTransaction(s *shop, ib *inbox.Inbox) signer {
	return func(ctx context.Context) error {
		tx, err := s.dbOf(ib).BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()

		if err := s.signOn(ctx, tx); err != nil {
			return err
		}

		return tx.Commit()
	}
}

func byPgx(s *shop, ib *inbox.Inbox) signer {
	exec := s.pool.Exec
	if ib != nil {
		exec = pgxinbox.NewPool(ib, s.pool).Exec
	}

	return func(ctx context.Context) error {
		_, err := exec(ctx, s.sign, "by "+tenantOf(ctx))

		return err
	}
}

func byPgxTxFromContext(s *shop, ib *inbox.Inbox) signer {
	return func(ctx context.Context) error {
		tx, ok := pgxinbox.TxFromContext(ctx)
		if !ok {
			return byPgx(s, ib)(ctx)
		}

		_, err := tx.Exec(ctx, s.sign, "by "+tenantOf(ctx))

		return err
	}
}

func byDBOnPgxPool(s *shop, ib *inbox.Inbox) signer {
	if ib == nil {
		return byPgx(s, nil)
	}

	return byTransaction(s, ib)
}
