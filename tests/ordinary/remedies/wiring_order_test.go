package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWiringOrderUnderALock(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "publishing to an outbox",
		sections: []string{"docs/outputs.md#the-order-of-outputs"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL}, // the recipe names watermill-sql's databases
		run: func(t *testing.T, s *shop) string {
			return fmt.Sprint(publishUnderALock(t, s, s.follows))
		},
		problem: "[2 1]",
		want:    "[1 2]",
	}, {
		name:     "comparing versions",
		sections: []string{"docs/outputs.md#the-order-of-outputs"},
		run: func(t *testing.T, s *shop) string {
			current := 0

			for _, version := range publishUnderALock(t, s, false) {
				if !s.follows || version > current {
					current = version
				}
			}

			return fmt.Sprint("the receiver has version ", current)
		},
		problem: "the receiver has version 1",
		want:    "the receiver has version 2",
	}})
}

// publishUnderALock returns the versions in the order in which the broker gets them. The broker is slow to take version
// 1, so that the second handler runs meanwhile.
func publishUnderALock(t *testing.T, s *shop, hasOutbox bool) []int {
	t.Helper()

	createVersions(t, s)

	sending, overtaken := make(chan struct{}), make(chan struct{})
	beginSending := sync.OnceFunc(func() { close(sending) })

	s.broker.Check = func(_ string, msg *message.Message) error {
		// On MariaDB, a forwarder that waits would block the second handler.
		blocksHandlers := hasOutbox && s.db.Engine == testdb.MySQL

		beginSending()

		if numberOf(msg) == 1 && !blocksHandlers {
			select {
			case <-overtaken:
			case <-t.Context().Done():
			}
		}

		return nil
	}
	s.open()

	publisher := func(*sql.Tx) (message.Publisher, error) { return s.events, nil }
	if hasOutbox {
		publisher = startSQLOutbox(t, s).publisher
	}

	if hasOutbox && s.db.Engine.Dialect == inbox.Postgres {
		addOrderTrigger(t, s)
	}

	s.startCalm(func(msg *message.Message) error {
		return s.inLayersTx(msg.Context(), nil, func(tx *sql.Tx) error {
			version, err := raiseVersion(msg.Context(), s, tx, "0")
			if err != nil {
				return err
			}

			return publishVersion(msg.Context(), tx, publisher, "0", version)
		})
	})

	s.source <- newOrder(0)

	require.Await(t, "the first message", sending)
	s.deliver(newOrder(1))
	close(overtaken)

	return awaitVersions(t, s, "0", 2)
}

// createVersions creates the accounts of newOrder.
func createVersions(t *testing.T, s *shop) {
	t.Helper()
	s.db.Exec(t, "CREATE TABLE "+s.db.Table("accounts")+" (id INT PRIMARY KEY, version INT)")
	s.db.Exec(t, "INSERT INTO "+s.db.Table("accounts")+" VALUES (0, 0), (1, 0)")
}

func raiseVersion(ctx context.Context, s *shop, tx *sql.Tx, account string) (version int, err error) {
	accounts := s.db.Table("accounts")
	if _, err := tx.ExecContext(ctx, "UPDATE "+accounts+" SET version = version + 1 WHERE id = "+account); err != nil {
		return 0, err
	}

	err = tx.QueryRowContext(ctx, "SELECT version FROM "+accounts+" WHERE id = "+account).Scan(&version)

	return version, err
}

// publishVersion publishes to the account's topic.
func publishVersion(
	ctx context.Context, tx *sql.Tx, publisher func(*sql.Tx) (message.Publisher, error), account string, version int,
) error {
	events, err := publisher(tx)
	if err != nil {
		return err
	}

	msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(strconv.Itoa(version)))

	return events.Publish("account-"+account, msg)
}

// awaitVersions returns an account's versions in the order of their arrival.
func awaitVersions(t *testing.T, s *shop, account string, count int) (versions []int) {
	t.Helper()

	topic := "account-" + account
	require.Eventually(t, "every version arrives", func() bool { return s.broker.Distinct(topic) >= count })

	for _, msg := range s.broker.On(topic) {
		versions = append(versions, numberOf(msg))
	}

	return versions
}
