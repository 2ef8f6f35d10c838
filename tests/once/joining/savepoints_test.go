package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOwnTransactions(t *testing.T) {
	t.Parallel()

	everywhere(t, "commit, roll back, fail and end with their context", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			_ = s.transact(ctx, func(tx *sql.Tx) error {
				return errors.Join(s.WriteEffect(ctx, tx, "half"), errorOf(tx.Exec(s.InsertEffect(), nil)))
			})

			short, cancel := context.WithCancel(ctx)
			defer cancel()

			abandoned, err := s.joined.BeginTx(short, nil)
			if err != nil {
				return err
			}

			err = s.WriteEffect(short, abandoned, "abandoned")

			cancel()

			return errors.Join(err,
				s.Write(ctx, "plain"),
				s.transact(ctx, func(tx *sql.Tx) error { return errorOf(tx.Exec(s.InsertEffect(), "committed")) }),
				s.transact(ctx, func(tx *sql.Tx) error { return cmp.Or(s.WriteEffect(ctx, tx, "undone"), s.read(ctx), errFailed) }),
				s.transact(ctx, func(*sql.Tx) error { return cmp.Or(s.Write(ctx, "beside a reader"), errFailed) }),
				unlessOnPurpose(inbox.InTx(ctx, func(*sql.Tx) error {
					return cmp.Or(s.Write(ctx, "in InTx"), s.transact(ctx, func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "nested") }), errFailed)
				})),
			)
		}, "plain", "committed", "beside a reader")
	})

	everywhere(t, "of goroutines take turns", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			return running.Concurrently(9, func(i int) error {
				if i%3 == 2 {
					return s.Write(ctx, strconv.Itoa(i))
				}

				return s.transact(ctx, func(tx *sql.Tx) error {
					return cmp.Or(s.WriteEffect(ctx, tx, strconv.Itoa(i)), s.read(ctx), []error{nil, errFailed}[i%3])
				})
			})
		}, "0", "2", "3", "5", "6", "8")
	})

	everywhere(t, "concurrent InTx calls take turns", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			return running.Concurrently(8, func(i int) error {
				return unlessOnPurpose(inbox.InTx(ctx, func(tx *sql.Tx) error {
					return cmp.Or(s.WriteEffect(ctx, tx, strconv.Itoa(i)), []error{nil, errFailed}[i%2])
				}))
			})
		}, "0", "2", "4", "6")
	})

	everywhere(t, "may commit out of order", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			first, err := s.joined.BeginTx(ctx, nil)
			if err != nil {
				return err
			}

			return s.transact(ctx, func(second *sql.Tx) error {
				return errors.Join(s.WriteEffect(ctx, first, "first"), s.WriteEffect(ctx, second, "second"), first.Commit())
			})
		}, "first", "second")
	})

	everywhere(t, "fail the attempt if left open, or if a rollback would lose another write", func(t *testing.T, s *service) {
		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			tx, err := s.joined.BeginTx(ctx, nil)
			if err != nil {
				return err
			}

			return s.WriteEffect(ctx, tx, "open")
		}), "neither committed nor rolled back")

		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error { return cmp.Or(s.WriteEffect(ctx, tx, "own"), s.Write(ctx, "other"), errFailed) })
		}), "would also undo")
		s.RequireOnce(t)
	})

	everywhere(t, "may roll back to their own savepoint, unless that would lose another write", func(t *testing.T, s *service) {
		// A statement with the prefix "beside" is a write outside the transaction.
		handle := func(statements ...string) error {
			return s.handle(t, func(ctx context.Context) error {
				return s.transact(ctx, func(tx *sql.Tx) error {
					for _, statement := range statements { // ignores errors, as GORM does for a rollback
						if effect, isBeside := strings.CutPrefix(statement, "beside "); isBeside {
							_ = s.Write(ctx, effect)
						} else {
							_, _ = tx.ExecContext(ctx, statement)
						}
					}

					return nil
				})
			})
		}

		for _, statements := range [][]string{
			{"SAVEPOINT a", s.add("own"), "beside lost", "ROLLBACK TO SAVEPOINT a"},
			{"SAVEPOINT a", "beside lost", "SAVEPOINT b", "rollback to A"},
		} {
			require.ErrorNames(t, handle(statements...), "would also undo")
		}

		s.RequireOnce(t)
		require.OK(t, handle("beside before", "SAVEPOINT a", s.add("undone"), "ROLLBACK TO SAVEPOINT a"))
		require.OK(t, handle("SAVEPOINT a", "beside between", "SAVEPOINT b", s.add("undone"), "ROLLBACK TO b", "RELEASE SAVEPOINT a"))
		require.OK(t, handle("SAVEPOINT a", "beside replaced", "SAVEPOINT a", s.add("undone"), "ROLLBACK TO a"))
		s.RequireOnce(t, "before", "between", "replaced")
	})

	everywhere(t, "may roll back to their own savepoint beside a query that calls a built-in function", func(t *testing.T, s *service) {
		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error {
				return errors.Join(
					errorOf(tx.ExecContext(ctx, "SAVEPOINT a")),
					s.joined.QueryRowContext(ctx, "SELECT ltrim(' a')").Scan(new(string)),
					errorOf(tx.ExecContext(ctx, s.add("undone"))),
					errorOf(tx.ExecContext(ctx, "ROLLBACK TO a")),
					errorOf(tx.ExecContext(ctx, s.add("kept"))),
				)
			})
		}))
		s.RequireOnce(t, "kept")
	})

	testdb.ForEachDialect(t, "may wait for a goroutine that waits for its turn", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.transact(ctx, func(*sql.Tx) error {
				return running.Concurrently(2, func(i int) error { return s.Write(ctx, strconv.Itoa(i)) })
			})
		}))

		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			return unlessOnPurpose(inbox.InTx(ctx, func(*sql.Tx) error {
				return cmp.Or(running.Concurrently(1, func(int) error {
					return inbox.InTx(ctx, func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "overlapping") })
				}), errFailed)
			}))
		}), "would also undo")
		s.RequireOnce(t, "0", "1")
	})

	everywhere(t, "cannot raise the isolation level", func(t *testing.T, s *service) {
		begin := func(s *service, level sql.IsolationLevel) error {
			return s.handle(t, func(ctx context.Context) error {
				tx, err := s.joined.BeginTx(ctx, &sql.TxOptions{Isolation: level})
				if err != nil {
					return err
				}

				return tx.Commit()
			})
		}

		require.OK(t, begin(s, map[inbox.Dialect]sql.IsolationLevel{
			inbox.Postgres: sql.LevelReadCommitted, inbox.MySQL: sql.LevelRepeatableRead, inbox.SQLite: sql.LevelSerializable,
		}[s.Engine.Dialect]))

		if s.Engine != testdb.SQLite {
			require.ErrorNames(t, begin(s, sql.LevelSerializable), "Serializable", "drop the level", "WithConsumerTxOptions", "#set-an-isolation-level")
		}

		require.OK(t, begin(newService(t, s.DB, inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable})), sql.LevelSerializable))
	})

	on(t, testdb.Servers, "that began without the context refuse statements with it", func(t *testing.T, s *service) {
		s.SetMaxOpenConns(2)
		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			return errors.Join(
				s.transact(t.Context(), func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "by mistake") }),
				s.transact(inbox.WithoutTx(ctx), func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "on purpose") }),
			)
		}), "was begun without the handler's context", "pass msg.Context() to BeginTx")
		s.RequireOnce(t, "on purpose")
	})

	on(t, testdb.Servers, "an ignored deadlock repeats the attempt", func(t *testing.T, s *service) {
		deadlock := "DO $$ BEGIN RAISE SQLSTATE '40P01'; END $$"
		if s.Engine == testdb.MySQL {
			deadlock = "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213"
		}

		calls := 0

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			if calls++; calls == 1 {
				_ = s.transact(ctx, func(tx *sql.Tx) error { return errorOf(tx.Exec(deadlock)) })
			}

			_ = s.Write(ctx, "call "+strconv.Itoa(calls))

			return nil
		}))
		s.RequireOnce(t, "call 2")
	})
}
