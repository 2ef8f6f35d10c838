//go:build linux && !sharedservers

package proxies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A session lock works behind PgBouncer if one transaction takes and releases it.
func TestARepositorysAdvisoryLockIsFreeAfterTheCommit(t *testing.T) {
	t.Parallel()

	for name, around := range map[string]func(ctx context.Context, s *fixture.Service, repository func() error) error{
		"alone": func(_ context.Context, _ *fixture.Service, repository func() error) error { return repository() },
		"in InTx": func(ctx context.Context, _ *fixture.Service, repository func() error) error {
			return inbox.InTx(ctx, func(*sql.Tx) error { return repository() })
		},
		"after TxFromContext": func(ctx context.Context, s *fixture.Service, repository func() error) error {
			return errors.Join(s.WriteEffectInTx(ctx, "audit"), repository())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db, key := openThrough(t, startProxy(t), testdb.PGX, "&default_query_exec_mode=exec"), rand.Int32()
			s := fixture.New(t, db, fixture.Consumer("billing"), inbox.WithoutPreparedStatements())
			holders := func() int {
				return db.Int(t, fmt.Sprint("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = ", key))
			}

			require.OK(t, s.Handle("e1", func(ctx context.Context) error {
				defer func() { require.Equal(t, "holders before the commit", holders(), 1) }()

				return around(ctx, s, func() error {
					tx, err := s.Inbox.DB().BeginTx(ctx, nil)
					if err != nil {
						return err
					}

					_, lockErr := tx.ExecContext(ctx, fmt.Sprintf("SELECT pg_advisory_lock(%d)", key))
					writeErr := db.WriteEffect(ctx, tx, "e1")
					_, unlockErr := tx.ExecContext(ctx, fmt.Sprintf("SELECT pg_advisory_unlock(%d)", key))

					return errors.Join(lockErr, writeErr, unlockErr, tx.Commit())
				})
			}))
			require.Equal(t, "holders after the commit", holders(), 0)
		})
	}
}
