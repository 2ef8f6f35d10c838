package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWorkThatBelongsOnThePool(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "a migration",
		sections: []string{"docs/wiring.md#the-pool"},
		engines:  []testdb.Engine{testdb.PGX}, // such a library is written for one driver
		run:      migrateThroughTheDriver,
		problem:  "a panic",
		want:     "migrated",
	}})

	follow(t, []remedy{{
		name:     "an insert that refers to a locked row",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      insertBesideALockedRow,
		problem:  "the insert has waited: true",
		want:     "the insert has waited: false",
	}})

	followInBothWirings(t, []remedy{{
		name:     "the job of a worker pool",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns", "docs/handlers.md#wait-for-goroutines"},
		run:      queueAJobForAWorker,
		problem:  "map[]",
		want:     "map[job:1]",
	}})
}

func migrateThroughTheDriver(t *testing.T, s *shop) (result string) {
	s.open()
	require.OK(t, s.repo.PingContext(t.Context()))

	db := s.repo
	if s.follows {
		db = s.pool.DB
	}

	defer func() {
		if recover() != nil {
			result = "a panic"
		}
	}()

	require.OK(t, migrateWithRaw(t.Context(), db, "CREATE TABLE "+s.db.Table("orders")+" (id int)"))

	return "migrated"
}

func migrateWithRaw(ctx context.Context, db *sql.DB, statement string) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	return conn.Raw(func(driverConn any) error { return errorOf(driverConn.(*stdlib.Conn).Conn().Exec(ctx, statement)) })
}

// insertBesideALockedRow has a request that gives up instead of waiting for the handler's lock.
func insertBesideALockedRow(t *testing.T, s *shop) string {
	accounts, payments := s.createLayersAccounts(), s.db.Table("payments")
	s.db.Exec(t, "CREATE TABLE "+payments+" (account int REFERENCES "+accounts+")")

	lock := "FOR UPDATE"
	if s.follows {
		lock = "FOR NO KEY UPDATE"
	}

	var insertErr error

	s.open()
	s.startCalm(func(msg *message.Message) error {
		err := s.repo.QueryRowContext(msg.Context(), "SELECT balance FROM "+accounts+" WHERE id = 1 "+lock).Scan(new(int))
		_, insertErr = s.db.ExecContext(t.Context(), "SET LOCAL lock_timeout = 500; INSERT INTO "+payments+" VALUES (1)")

		return err
	})
	s.deliver(newOrder(0))

	return fmt.Sprint("the insert has waited: ", insertErr != nil)
}

// queueAJobForAWorker runs the job after the handler has returned.
func queueAJobForAWorker(t *testing.T, s *shop) string {
	jobs := make(chan context.Context, 1)

	s.open()
	s.startCalm(func(msg *message.Message) error {
		if s.follows {
			inbox.AfterCommit(msg.Context(), func(ctx context.Context) { jobs <- ctx })
		} else {
			jobs <- msg.Context()
		}

		return nil
	})
	s.deliver(newOrder(0))

	_ = s.write(require.Await(t, "the job", jobs), "job") // the worker only logs its error

	return fmt.Sprint(s.db.Effects(t))
}
