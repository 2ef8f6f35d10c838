package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDatabasesAndScale(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "JSON with the settings for PgBouncer",
		sections: []string{"docs/postgresql.md#postgresql"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      layersJSON,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "pgx's arguments with the settings for PgBouncer",
		sections: []string{"docs/postgresql.md#postgresql"},
		engines:  []testdb.Engine{testdb.PGX},
		run:      layersPgxArguments,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "accepting SERIALIZABLE",
		sections: []string{"docs/mysql.md#isolation-levels"},
		engines:  []testdb.Engine{testdb.MySQL},
		run: func(_ *testing.T, s *shop) string {
			strict := &sql.TxOptions{Isolation: sql.LevelSerializable}

			return layersRowLock(s.t, s, inbox.WithConsumerTxOptions("billing", strict))
		},
		want: "[8 8]",
	}, {
		name:     "waiting for another service's write",
		sections: []string{"docs/mysql.md#isolation-levels"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      layersPolling,
		want:     allOnce,
	}, {
		name:     "publishing from a batch",
		sections: []string{"docs/scale.md#many-events-at-once"},
		run:      layersBatch,
		want:     allOnce + ", 8 invoices",
	}})
}

func layersJSON(t *testing.T, s *shop) string {
	t.Helper()

	s.pool = testdb.Reopen(t, s.db.Engine, s.pool.DSN+"&binary_parameters=yes", s.db.Schema)
	s.open(inbox.WithoutPreparedStatements())

	return s.runLayersDay(func(ctx context.Context, order string) error {
		var document any = []byte(order)
		if s.follows {
			document = order
		}

		if _, err := s.repo.ExecContext(ctx, "SELECT $1::jsonb", document); err != nil {
			return err
		}

		return s.write(ctx, order)
	})
}

// layersPgxArguments passes arguments that pgx can encode only if it knows the parameters' types. The mode exec also
// suits PgBouncer, but never asks the server for them.
func layersPgxArguments(t *testing.T, s *shop) string {
	t.Helper()

	mode := "exec"
	if s.follows {
		mode = "cache_describe"
	}

	s.pool = testdb.Reopen(t, s.db.Engine, s.pool.DSN+"&default_query_exec_mode="+mode, s.db.Schema)
	s.open(inbox.WithoutPreparedStatements())

	type uuid [16]byte

	return s.runLayersDay(func(ctx context.Context, order string) error {
		const query = "SELECT $1::uuid[], $2::jsonb, $3::json"

		_, err := s.repo.ExecContext(ctx, query, []uuid{{1}}, map[string]any{"order": order}, []byte(order))
		if err != nil {
			return err
		}

		return s.write(ctx, order)
	})
}

func layersPolling(t *testing.T, s *shop) string {
	t.Helper()

	accounts := s.createLayersAccounts()
	query := "SELECT balance FROM " + accounts + " WHERE id = 1"

	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		var before, after int
		if err := s.repo.QueryRowContext(inbox.WithoutTx(ctx), query).Scan(&before); err != nil {
			return err
		}

		if _, err := s.db.ExecContext(t.Context(), "UPDATE "+accounts+" SET balance = balance + 1"); err != nil {
			return err
		}

		if err := s.repo.QueryRowContext(inbox.WithoutTx(ctx), query).Scan(&after); err != nil {
			return err
		}

		if after == before {
			return errors.New("the other service's write is invisible")
		}

		return s.write(ctx, order)
	})
}

func layersBatch(_ *testing.T, s *shop) string {
	s.open(inbox.WithBatching(1000))
	s.start(inbox.Batch(func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
		for _, msg := range msgs {
			if err := s.pool.WriteEffect(ctx, tx, string(msg.Payload)); err != nil {
				return err
			}

			invoice := message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload)
			if err := s.events.Publish("invoices", invoice); err != nil {
				return err
			}
		}

		return nil
	}))
	s.day()

	return fmt.Sprintf("%s, %d invoices", s.summary(), s.broker.Distinct("invoices"))
}
