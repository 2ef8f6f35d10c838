package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"hash/crc32"
	"strconv"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// sessionLock has the statements of a lock, whose only argument is key.
type sessionLock struct {
	take, release, isFree string
	key                   any
}

// locks returns each kind of lock that the engine has. The keys are negative, to test their conversions.
func (s *service) locks() []sessionLock {
	if s.Engine.Dialect == inbox.MySQL {
		const name = "CONCAT('a) ', MD5(?))"

		return []sessionLock{{"SELECT GET_LOCK(" + name + ", 60)", "SELECT RELEASE_LOCK(" + name + ")", "SELECT IS_FREE_LOCK(" + name + ")", s.Schema}}
	}

	var locks []sessionLock

	for i, call := range []string{"($1)", "_shared($1)", "(-7, $1)", "_shared(-7, $1)"} {
		isFree := "SELECT pg_try_advisory_xact_lock" + strings.TrimPrefix(call, "_shared")
		key := -int(crc32.ChecksumIEEE([]byte(s.Schema))>>2) - i
		locks = append(locks, sessionLock{"SELECT pg_advisory_lock" + call, "SELECT pg_advisory_unlock" + call, isFree, key})
	}

	return locks
}

// isFree asks another session.
func (s *service) isFree(t *testing.T, l sessionLock) (free bool) {
	t.Helper()

	other, err := sql.Open(s.Engine.Driver, s.DSN)
	require.OK(t, err)

	defer other.Close()

	require.OK(t, other.QueryRowContext(t.Context(), l.isFree, l.key).Scan(&free))

	return free
}

// isFreeAfter reports whether a lock is free at the end of a handler that takes it and calls fn. It requires that the
// lock is free after the transaction.
func (s *service) isFreeAfter(t *testing.T, c client, l sessionLock, fn func(ctx context.Context) error) (free bool) {
	t.Helper()

	require.OK(t, unlessOnPurpose(s.handle(t, func(ctx context.Context) error {
		err := cmp.Or(c.exec(ctx, l.take, l.key), fn(ctx))
		free = s.isFree(t, l)

		return err
	})))
	require.Eventually(t, "the lock is free", func() bool { return s.isFree(t, l) })

	return free
}

func TestASessionLock(t *testing.T) {
	t.Parallel()

	withClients(t, testdb.Servers, "lasts until the writes under it are committed or undone", func(t *testing.T, s *service, c client) {
		for _, l := range s.locks() {
			for _, outcome := range []error{nil, errFailed} {
				require.Equal(t, "free after "+l.release, s.isFreeAfter(t, c, l, func(ctx context.Context) error {
					return cmp.Or(c.exec(ctx, s.add("written")), c.exec(ctx, l.release, l.key), outcome)
				}), false)
			}
		}

		require.Equal(t, "effects", s.Effects(t), map[string]int{"written": len(s.locks())})
		s.requireWarnings(t, "early-unlock", 0)
	})

	withClients(t, testdb.Servers, "survives the rollback of a transaction that releases it", func(t *testing.T, s *service, c client) {
		l := s.locks()[0]

		require.Equal(t, "free", s.isFreeAfter(t, c, l, func(ctx context.Context) error {
			return cmp.Or(c.exec(ctx, s.add("written")), c.transact(ctx, func(tx exec) error { return cmp.Or(tx(ctx, l.release, l.key), errFailed) }))
		}), false)
		s.RequireOnce(t, "written")
	})

	on(t, testdb.Servers, "ends at its release if it protects no writes", func(t *testing.T, s *service) {
		c, l := sqlClient(s.joined), s.locks()[0]

		require.Equal(t, "free", s.isFreeAfter(t, c, l, func(ctx context.Context) error { return cmp.Or(s.read(ctx), c.exec(ctx, l.release, l.key)) }), true)
	})

	testdb.ForEach(t, testdb.Servers, "ends at its release under the waiver", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithoutWarnings("early-unlock"))
		c, l := sqlClient(s.joined), s.locks()[0]

		require.Equal(t, "free", s.isFreeAfter(t, c, l, func(ctx context.Context) error {
			return cmp.Or(s.Write(ctx, "written"), c.exec(ctx, l.release, l.key))
		}), true)
	})

	inBothModes(t, testdb.Servers, "loses no updates", func(t *testing.T, s *service) {
		const workers, rounds = 4, 10

		l := s.locks()[0]
		s.SetMaxOpenConns(2 * workers)
		s.Exec(t, "CREATE TABLE "+s.Table("counter")+" (id integer PRIMARY KEY, n integer)")
		s.Exec(t, "INSERT INTO "+s.Table("counter")+" VALUES (1, 0)")

		increment := func(ctx context.Context) (err error) {
			conn, err := s.joined.Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()

			var n int

			return cmp.Or(
				errorOf(conn.ExecContext(ctx, l.take, l.key)),
				conn.QueryRowContext(ctx, "SELECT n FROM "+s.Table("counter")).Scan(&n),
				errorOf(conn.ExecContext(ctx, "UPDATE "+s.Table("counter")+" SET n = "+strconv.Itoa(n+1)+" WHERE id = 1")),
				conn.QueryRowContext(ctx, l.release, l.key).Scan(new(bool)),
			)
		}

		for i, deliver := range []func(id string) error{
			func(string) error { return increment(t.Context()) }, // on the pool
			func(id string) error { return s.Handle(id, increment) },
		} {
			require.OK(t, running.Concurrently(workers, func(worker int) (err error) {
				for round := range rounds {
					err = errors.Join(err, deliver(strconv.Itoa(worker*rounds+round)))
				}

				return err
			}))
			require.Equal(t, "the counter", s.count(t), (i+1)*workers*rounds)
		}
	})

	mysql := []testdb.Engine{testdb.MySQL}

	inBothModes(t, mysql, "that cannot be kept is refused after a write", func(t *testing.T, s *service) {
		c, l := sqlClient(s.joined), s.locks()[0]

		write := func(release string, args ...any) error {
			return s.handle(t, func(ctx context.Context) error {
				defer c.exec(ctx, release, args...) //nolint:errcheck // as repositories do

				return cmp.Or(c.exec(ctx, "SELECT GET_LOCK(?, 60)", l.key), s.Write(ctx, "written"))
			})
		}

		require.ErrorNames(t, write("SELECT RELEASE_ALL_LOCKS()"), "RELEASE_LOCK(name)", "(early-unlock)")
		s.RequireOnce(t)

		require.OK(t, write("SELECT RELEASE_LOCK(?)", l.key))
		s.RequireOnce(t, "written")
	})

	on(t, mysql, "that cannot be kept causes only a warning after a possible write", func(t *testing.T, s *service) {
		c := sqlClient(s.joined)

		require.Equal(t, "free", s.isFreeAfter(t, c, s.locks()[0], func(ctx context.Context) error {
			return cmp.Or(c.exec(ctx, "SELECT reverse('a')"), c.exec(ctx, "SELECT RELEASE_ALL_LOCKS()"))
		}), true)
		s.requireWarnings(t, "early-unlock", 1)
	})

	on(t, mysql, "that the handler does not hold is not taken", func(t *testing.T, s *service) {
		l := s.locks()[0]

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			err := cmp.Or(s.Write(ctx, "written"), errorOf(s.joined.ExecContext(ctx, l.release, l.key)))
			require.Equal(t, "free", s.isFree(t, l), true)

			return err
		}))
	})
}
