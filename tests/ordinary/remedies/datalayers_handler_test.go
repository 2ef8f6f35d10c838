package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDataLayersInAHandler(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "ignoring an error of InTx",
		sections: []string{"docs/data-layers.md#what-a-handler-may-do"},
		run:      layersOptionalWrite,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "closing rows before using the transaction",
		sections: []string{"docs/data-layers.md#what-a-handler-may-do"},
		run:      layersOpenRows,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "ending a savepoint before using the transaction",
		sections: []string{"docs/data-layers.md#what-a-handler-may-do"},
		run:      layersOpenSavepoint,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "restoring the role",
		sections: []string{"docs/data-layers.md#what-a-handler-may-do"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      layersRole,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "waiting for goroutines",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersGoroutines,
		want:     "16 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "background work",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersBackground,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "reading old values first",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersOldValues,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "one transaction after another",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersOverlap,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "reading the clock",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      layersClock,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     "16 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "closing a connection",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersConn,
		want:     allOnce,
	}, {
		name:     "an optional read with a deadline",
		sections: []string{"docs/data-layers.md#differences-from-a-pool"},
		run:      layersOptionalRead,
		want:     allOnce,
	}})
}

func layersOptionalWrite(_ *testing.T, s *shop) string {
	accounts := s.createLayersAccounts()
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		openAccount := func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO "+accounts+" (id, balance) VALUES (1, 0)")

			return err
		}

		tx, _ := inbox.TxFromContext(ctx)
		if s.follows {
			_ = inbox.InTx(ctx, openAccount)
		} else {
			_ = openAccount(tx)
		}

		return s.pool.WriteEffect(ctx, tx, order)
	})
}

func layersOpenRows(_ *testing.T, s *shop) string {
	if s.db.Engine == testdb.MySQL {
		s.expected = []string{"serializable-handler"} // the inbox cannot see what follows the read on the sql.Tx
	}

	return writeOnTxBeside(s, func(ctx context.Context) (func() error, error) {
		rows, err := s.repo.QueryContext(ctx, "SELECT 1 UNION ALL SELECT 2") //nolint:sqlclosecheck // the caller closes them
		if err != nil {
			return nil, err
		}

		return rows.Close, rows.Err()
	})
}

func layersOpenSavepoint(_ *testing.T, s *shop) string {
	return writeOnTxBeside(s, func(ctx context.Context) (func() error, error) {
		draft, err := s.repo.BeginTx(ctx, nil)
		if err != nil {
			return nil, err
		}

		return draft.Rollback, s.pool.WriteEffect(ctx, draft, "draft")
	})
}

// writeOnTxBeside opens something on ib.DB, and writes on the transaction itself. The advice calls end first.
func writeOnTxBeside(s *shop, open func(context.Context) (end func() error, err error)) string {
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		tx, _ := inbox.TxFromContext(ctx)

		end, err := open(ctx)
		if err != nil {
			return err
		}

		if s.follows {
			return errors.Join(end(), s.pool.WriteEffect(ctx, tx, order))
		}

		return errors.Join(s.pool.WriteEffect(ctx, tx, order), end())
	})
}

func layersRole(t *testing.T, s *shop) string {
	t.Helper()

	former := s.db.Lines(t, "SELECT quote_ident(current_user)")[0]
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		if err := s.write(ctx, order); err != nil {
			return err
		}

		if _, err := s.repo.ExecContext(ctx, "SET LOCAL ROLE pg_read_all_stats"); err != nil {
			return err
		}

		invoice := message.NewMessageWithContext(ctx, watermill.NewUUID(), nil)
		if err := s.events.Publish("invoices", invoice); err != nil {
			return err
		}

		if !s.follows {
			return nil
		}

		return s.exec(ctx, "SET LOCAL ROLE "+former)
	})
}

func layersGoroutines(_ *testing.T, s *shop) string {
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		results := make(chan error)

		for _, effect := range []string{"charge ", "invoice "} {
			go func() { results <- s.write(ctx, effect+order) }()
		}

		return errors.Join(<-results, <-results)
	})
}

func layersBackground(_ *testing.T, s *shop) string {
	var background sync.WaitGroup

	evening := make(chan struct{})

	s.open()
	s.runLayersDay(func(ctx context.Context, order string) error {
		start := func(ctx context.Context) {
			background.Go(func() {
				<-evening

				_ = s.write(ctx, order) // the summary shows a failure
			})
		}

		if s.follows {
			inbox.AfterCommit(ctx, start)
		} else {
			start(inbox.WithoutTx(ctx))
		}

		return nil
	})
	close(evening)
	background.Wait()

	return s.summary()
}

func layersOldValues(_ *testing.T, s *shop) string {
	query := s.db.Bind("SELECT count(*) FROM " + s.db.Table("effects") + " WHERE event = $1")
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		checkIsNew := func() error {
			var rows int

			err := s.repo.QueryRowContext(ctx, query, order).Scan(&rows)
			if rows > 0 {
				return errors.New("the order is already charged")
			}

			return err
		}

		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			if s.follows {
				return errors.Join(checkIsNew(), s.pool.WriteEffect(ctx, tx, order))
			}

			return errors.Join(s.pool.WriteEffect(ctx, tx, order), checkIsNew())
		})
	})
}

func layersOverlap(_ *testing.T, s *shop) string {
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		draft, err := s.repo.BeginTx(ctx, nil)
		if err != nil {
			return err
		}

		if err := s.pool.WriteEffect(ctx, draft, "draft"); err != nil {
			return err
		}

		charge := func(tx *sql.Tx) error { return s.pool.WriteEffect(ctx, tx, order) }
		if s.follows {
			return errors.Join(draft.Rollback(), s.inLayersTx(ctx, nil, charge))
		}

		return errors.Join(s.inLayersTx(ctx, nil, charge), draft.Rollback())
	})
}

func layersClock(_ *testing.T, s *shop) string {
	query := "SELECT now()::text"
	if s.follows {
		query = "SELECT statement_timestamp()::text"
	}

	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		for range 2 {
			var now string
			if err := s.repo.QueryRowContext(ctx, query).Scan(&now); err != nil {
				return err
			}

			if err := s.write(ctx, order+" at "+now); err != nil {
				return err
			}
		}

		return nil
	})
}

func layersConn(_ *testing.T, s *shop) string {
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		conn, err := s.repo.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()

		return s.pool.WriteEffect(ctx, conn, order)
	})
}

func layersOptionalRead(_ *testing.T, s *shop) string {
	slow := map[testdb.Engine]string{
		testdb.PQ:     "SELECT pg_sleep(2)",
		testdb.MySQL:  "SELECT sleep(2)",
		testdb.SQLite: "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i+1 FROM n LIMIT 1e6) SELECT max(i) FROM n",
	}[s.db.Engine]

	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		limited, cancel := context.WithTimeout(inbox.WithoutTx(ctx), 20*time.Millisecond)
		defer cancel()

		_ = s.repo.QueryRowContext(limited, slow).Scan(new(any))

		return s.write(ctx, order)
	})
}
