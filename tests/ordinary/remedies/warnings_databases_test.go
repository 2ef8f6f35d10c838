package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWorkBesideTheTransaction(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "pool-write",
		sections: []string{"docs/warnings.md#pool-write"},
		run:      upsertIntoAnotherDatabase,
		problem:  "1 rows, warnings [pool-write]",
		want:     "1 rows, warnings []",
	}, {
		name:     "marking repeatable work",
		sections: []string{"docs/warnings.md#a-missing-transaction"},
		run:      reportProgressBeforeInTx,
		problem:  "2 effects, 1 messages, warnings [publish-without-tx write-without-tx]",
		want:     "2 effects, 1 messages, warnings []",
	}, {
		name:     "a lock in a web request",
		sections: []string{"docs/warnings.md#early-unlock"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL}, // SQLite has no locks to release
		run:      depositDuringAWebRequest,
		problem:  "[1]",
		want:     "[2]",
	}, {
		name:     "seeing lock waits",
		sections: []string{"docs/mysql.md#lock-waits"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      waitForAnUnrelatedLock,
		problem:  "0 effects, 0 repeated, 1 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a constraint that accepts the probe",
		sections: []string{"docs/databases.md#database-outages"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL}, // SQLite cannot add a constraint to a table
		run: func(t *testing.T, s *shop) string {
			s.open()
			s.db.Exec(t, "ALTER TABLE "+s.db.Table("inbox")+" ADD CHECK (consumer IN ('billing', 'inbox'))")

			return s.runDay(s.charge)
		},
		want: allOnce,
	}})
}

func (s *shop) withoutTxIfFollowing(msg *message.Message) context.Context {
	if s.follows {
		return inbox.WithoutTx(msg.Context())
	}

	return msg.Context()
}

func upsertIntoAnotherDatabase(t *testing.T, s *shop) string {
	other := testdb.Open(t, testdb.SQLite)
	other.Exec(t, "CREATE TABLE seen (id text PRIMARY KEY)")

	s.open()
	s.middlewares = []message.HandlerMiddleware{s.retry, s.ib.Middleware} // Timeout would hide the write
	s.start(func(msg *message.Message) error {
		_, err := other.ExecContext(s.withoutTxIfFollowing(msg), "INSERT OR IGNORE INTO seen VALUES (?)", msg.UUID)

		return err
	})
	s.deliver(newOrder(0))

	return fmt.Sprintf("%d rows, warnings %v", other.Count(t, "seen"), s.warnings())
}

func reportProgressBeforeInTx(t *testing.T, s *shop) string {
	s.open()
	s.middlewares = nil

	s.startStoredBilling(func(msg *message.Message) error {
		ctx := s.withoutTxIfFollowing(msg)

		return errors.Join(
			s.write(ctx, "started"),
			s.events.Publish("progress", message.NewMessageWithContext(ctx, watermill.NewUUID(), nil)),
			inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) }),
		)
	})
	s.deliver(newOrder(0))
	s.db.AwaitEmptyQueue(t)

	return fmt.Sprintf("%d effects, %d messages, warnings %v",
		len(s.db.Effects(t)), s.broker.Distinct("progress"), s.warnings())
}

func depositDuringAWebRequest(t *testing.T, s *shop) string {
	accounts := s.createLayersAccounts()
	read := "SELECT balance FROM " + accounts + " WHERE id = 1"
	setBalance := func(ctx context.Context, db testdb.Execer, value any) error {
		_, err := db.ExecContext(ctx, fmt.Sprintf("UPDATE %s SET balance = %v WHERE id = 1", accounts, value))

		return err
	}

	s.open()
	s.start(func(msg *message.Message) error { return setBalance(msg.Context(), s.repo, "balance + 1") })

	request, err := s.db.BeginTx(t.Context(), nil)
	require.OK(t, err)

	if s.follows {
		require.OK(t, setBalance(t.Context(), request, "balance"))
	}

	var balance int
	require.OK(t, request.QueryRowContext(t.Context(), read).Scan(&balance))

	order := newOrder(0)
	s.source <- order

	if s.follows {
		s.db.AwaitLock(t, "%"+accounts+"%")
	} else {
		require.Await(t, "the ack during the request", order.Acked())
	}

	require.OK(t, setBalance(t.Context(), request, balance+1))
	require.OK(t, request.Commit())
	require.Await(t, "the ack", order.Acked())

	return fmt.Sprint(s.db.Lines(t, read))
}

// waitForAnUnrelatedLock lets a handler's statement on the pool wait for a web request's lock.
func waitForAnUnrelatedLock(t *testing.T, s *shop) string {
	// Without a host, MariaDB's anonymous account would take precedence.
	host := s.db.Lines(t, "SELECT substring_index(user(), '@', -1)")[0]
	user := s.db.Schema + "@'" + host + "'"
	s.db.Exec(t, "CREATE USER "+user)
	t.Cleanup(func() { _, _ = s.db.DB.Exec("DROP USER " + user) })
	s.db.Exec(t, "GRANT ALL ON "+s.db.Schema+".* TO "+user)

	privilege := "SELECT ON performance_schema.*"
	if s.db.IsMariaDB(t) {
		privilege = "PROCESS ON *.*"
	}

	if s.follows {
		s.db.Exec(t, "GRANT "+privilege+" TO "+user)
	}

	_, address, _ := strings.Cut(s.db.DSN, "@")
	s.pool = testdb.Reopen(t, s.db.Engine, s.db.Schema+"@"+address, s.db.Schema)
	s.pool.SetDuration(t, "Bypass", 10*time.Millisecond)
	s.open()
	s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.ib.Middleware}

	deposit := "UPDATE " + s.createLayersAccounts() + " SET balance = balance + 1"
	request := s.db.Hold(t, deposit)

	s.startCalm(func(msg *message.Message) error {
		if err := s.charge(msg); err != nil {
			return err
		}

		if s.follows { // otherwise the inbox ends the wait
			time.AfterFunc(2*time.Second, func() { _ = request.Rollback() })
		}

		return s.exec(inbox.WithoutTx(msg.Context()), deposit)
	})
	s.deliver(newOrder(0))

	return s.summary()
}
