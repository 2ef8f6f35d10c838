package remedies_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// tests/databases/policies has the other hooks, under real policies.
func TestTenants(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "setting the tenant in the transaction",
		sections: []string{"docs/tenants.md#tenants"},
		engines:  []testdb.Engine{testdb.PGX},
		run:      tenantInHook,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}})
}

func tenantInHook(t *testing.T, s *shop) string {
	t.Helper()

	type tenantKey struct{}

	hook := func(ctx context.Context, conn *pgx.Conn) error {
		tenant, _ := ctx.Value(tenantKey{}).(string)
		_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", tenant)

		return err
	}

	config, err := pgx.ParseConfig(s.pool.DSN)
	require.OK(t, err)

	s.pool = s.pool.WithPool(t, stdlib.OpenDB(*config, stdlib.OptionAfterConnect(hook), stdlib.OptionResetSession(hook)))
	s.open()

	insert := "INSERT INTO " + s.db.Table("effects") + " (event) SELECT $1::text WHERE current_setting('app.tenant') = 'acme'"

	return s.runLayersDay(func(ctx context.Context, order string) error {
		ctx = context.WithValue(ctx, tenantKey{}, "acme")

		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			if s.follows {
				if _, err := tx.ExecContext(ctx, "SELECT set_config('app.tenant', $1, true)", "acme"); err != nil {
					return err
				}
			}

			_, err := tx.ExecContext(ctx, insert, order)

			return err
		})
	})
}
