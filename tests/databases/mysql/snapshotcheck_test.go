package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const showSnapshotCheck = "SELECT @@innodb_snapshot_isolation"

// newSerializableService has one connection, so the next request gets the handler's connection or its replacement.
func newSerializableService(t *testing.T, db *testdb.DB, setting string, opts ...inbox.Option) *fixture.Service {
	t.Helper()

	opts = append(opts, fixture.Consumer("billing"), inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable}))
	s := fixture.New(t, db.WithSnapshotCheck(t, setting), opts...)
	s.SetMaxOpenConns(1)

	return s
}

func TestTheSnapshotCheckIsOnAgainForThePoolsNextUser(t *testing.T) {
	t.Parallel()

	type ending = func(ctx context.Context, db *sql.DB) error

	sends := func(statement string) ending {
		return func(ctx context.Context, db *sql.DB) error {
			_, err := db.ExecContext(ctx, statement)

			return err
		}
	}

	for name, end := range map[string]ending{
		"a commit":                 sends("DO 1"),
		"a failed statement":       sends("SELECT * FROM missing"),
		"an implicit commit":       sends("CREATE TABLE made (id integer)"),
		"a timeout in a statement": sends("DO sleep(4)"),
		"ErrSkip":                  func(context.Context, *sql.DB) error { return inbox.ErrSkip },
		"a panic":                  func(context.Context, *sql.DB) error { panic("declined") },
		"Goexit": func(context.Context, *sql.DB) error {
			runtime.Goexit()

			return nil
		},
		"a timeout between statements": func(ctx context.Context, _ *sql.DB) error {
			<-ctx.Done()

			return nil
		},
		"the handler's own rollback": func(ctx context.Context, _ *sql.DB) error {
			tx, _ := inbox.TxFromContext(ctx)

			return tx.Rollback()
		},
	} {
		testdb.ForEach(t, testdb.OnlyMariaDB(), "after "+name, func(t *testing.T, db *testdb.DB) {
			s := newSerializableService(t, db, "ON", inbox.WithTxTimeout(3*time.Second))
			inHandler, ended := true, make(chan struct{})

			go func() {
				defer close(ended)
				defer func() { _ = recover() }()

				_ = s.Handle("order", func(ctx context.Context) error {
					return errors.Join(s.Inbox.DB().QueryRowContext(ctx, showSnapshotCheck).Scan(&inHandler), end(ctx, s.Inbox.DB()))
				})
			}()

			require.Await(t, "the delivery", ended)
			require.Equal(t, "the check in the handler", inHandler, false)
			require.Equal(t, "the check afterwards", s.Int(t, showSnapshotCheck), 1)
		})
	}
}

func TestTheSnapshotCheckIsSuspendedOnlyWhereItIsOn(t *testing.T) {
	t.Parallel()

	shardKey := inbox.WithShardKey(func(*message.Message) (string, error) { return "acme", nil })

	for name, c := range map[string]struct {
		setting string
		options []inbox.Option
		sets    int // for each delivery, SET TRANSACTION included
	}{
		"off": {"OFF", nil, 1}, "on": {"ON", nil, 3}, "on, with a shard key": {"ON", []inbox.Option{shardKey}, 3},
	} {
		testdb.ForEach(t, testdb.OnlyMariaDB(), name, func(t *testing.T, db *testdb.DB) {
			const countSets, session = "SHOW SESSION STATUS LIKE 'Com_set_option'", showSnapshotCheck + ", connection_id()"

			s := newSerializableService(t, db, c.setting, c.options...)
			charge := func(ctx context.Context) error { return s.Write(ctx, "charge") }
			require.OK(t, s.Handle("first", charge))

			for _, delivery := range []string{"a new event", "a duplicate"} {
				before, sets := s.Lines(t, session), sumStatus(t, s.DB, countSets)

				require.OK(t, s.Handle("order", charge))
				require.Equal(t, "the session after "+delivery, s.Lines(t, session), before)
				require.Equal(t, "SET statements of "+delivery, sumStatus(t, s.DB, countSets)-sets, c.sets)
			}
		})
	}
}
