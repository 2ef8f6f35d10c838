package stacks_test

import (
	"context"
	"errors"
	"testing"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows docs/data-layers.md. The plain pool stands in for a replica without any lag.
func TestDBResolver(t *testing.T) {
	t.Parallel()

	errFirstAttempt := errors.New("the first attempt fails")

	for name, test := range map[string]struct {
		writeClause, sources bool
		seen, committed      int
	}{
		"a replica misses the handler's write": {seen: 0, committed: 1},
		"the Write clause finds the write":     {writeClause: true, seen: 1, committed: 1},
		"Sources repeat the write":             {writeClause: true, sources: true, seen: 2, committed: 2},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ}, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"))

			orm, err := gorm.Open(postgres.New(postgres.Config{Conn: s.Inbox.DB()}))
			require.OK(t, err)

			plain := []gorm.Dialector{postgres.New(postgres.Config{Conn: db.DB})}

			config := dbresolver.Config{Replicas: plain}
			if test.sources {
				config.Sources = plain
			}

			require.OK(t, orm.Use(dbresolver.Register(config)))

			var seen int64

			charge := func(ctx context.Context) error {
				session := orm.WithContext(ctx)
				if err := session.Exec(db.InsertEffect(), "order").Error; err != nil {
					return err
				}

				if test.writeClause {
					session = session.Clauses(dbresolver.Write)
				}

				return session.Table(db.Schema + ".effects").Count(&seen).Error
			}
			chargeAndFail := func(ctx context.Context) error { return errors.Join(charge(ctx), errFirstAttempt) }

			require.ErrorIs(t, s.Handle("order", chargeAndFail), errFirstAttempt)
			require.OK(t, s.Handle("order", charge))
			require.Equal(t, "rows that the retry has seen", int(seen), test.seen)
			require.Equal(t, "committed rows", db.Effects(t)["order"], test.committed)
		})
	}
}
