package adoption_test

import (
	"context"
	"database/sql"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// shortMinute stands for the README's minute. It is long enough that a busy machine does not interrupt a backlog for
// that time.
const shortMinute = 5 * time.Second

// The tests ask PostgreSQL for its sessions.
var withSessions = []testdb.Engine{testdb.PGX}

func TestReadmeDiffReturnsTheConnectionsOfABurst(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, withSessions, "while the plugin runs", func(t *testing.T, db *testdb.DB) {
		const forBackgroundWork = 4

		idleLimit := applyReadmePoolSettings(t, db.DB)
		ib := db.New(t)

		router := running.NewRouter(t)
		router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
		router.AddPlugin(ib.Plugin)
		router.AddConsumerHandler("billing", "orders", running.NewBroker(), func(*message.Message) error { return nil })
		running.Run(t, router)

		burst := requestAtOnce(t, ib.DB(), idleLimit)

		require.Eventually(t, "the end of the burst's sessions", func() bool {
			return countSessions(t, db, burst) <= forBackgroundWork
		})
	})
}

// A larger burst precedes the backlog. The end of its surplus sessions shows that the backlog has outlasted the idle time.
func TestReadmeDiffOpensNoConnectionForASteadyBacklog(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, withSessions, "beyond the idle time", func(t *testing.T, db *testdb.DB) {
		const inFlight = 16

		applyReadmePoolSettings(t, db.DB)
		ib, source := db.New(t), running.NewBroker()
		sessions, finish := make(chan string, inFlight), make(chan struct{}, inFlight)

		router := running.NewRouter(t)
		router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
		router.AddConsumerHandler("billing", "orders", source, func(msg *message.Message) error {
			session, err := sessionOf(msg.Context(), ib.DB())
			if err != nil {
				return err
			}

			sessions <- session

			select {
			case <-finish:
			case <-t.Context().Done():
			}

			return nil
		})
		running.Run(t, router)

		opened := requestAtOnce(t, ib.DB(), inFlight+4)

		// All handlers of a round hold their connections at once, and then return them to the pool.
		handleRound := func() {
			var round [inFlight]*message.Message

			for i := range round {
				round[i] = message.NewMessage(watermill.NewUUID(), nil)
				source <- round[i]

				session := require.Await(t, "a handler's session", sessions)
				require.Equal(t, "the handler's session was already open", slices.Contains(opened, session), true)
			}

			for range round {
				finish <- struct{}{}
			}

			for _, msg := range round {
				require.Await(t, "an ack", msg.Acked())
			}
		}

		require.Eventually(t, "the end of the surplus sessions", func() bool {
			handleRound()

			return countSessions(t, db, opened) <= inFlight
		})

		handleRound()
	})
}

// applyReadmePoolSettings makes the calls of the README's diff on the pool, with a shorter minute.
func applyReadmePoolSettings(t *testing.T, pool *sql.DB) (idleLimit int) {
	t.Helper()

	for _, call := range regexp.MustCompile(`(?m)^\+db\.(Set\w+)\((.*?)\)`).FindAllStringSubmatch(readmeDiff(t), -1) {
		switch method, argument := call[1], call[2]; method {
		case "SetMaxIdleConns":
			limit, err := strconv.Atoi(argument)
			require.OK(t, err)
			pool.SetMaxIdleConns(limit)

			idleLimit = limit
		case "SetConnMaxIdleTime":
			require.Equal(t, "the README's idle time", argument, "time.Minute")
			pool.SetConnMaxIdleTime(shortMinute)
		default:
			t.Fatalf("the README's diff calls %s, which this test does not apply", method)
		}
	}

	require.Equal(t, "the README's diff raises the idle limit", idleLimit > 2, true)

	return idleLimit
}

// requestAtOnce runs overlapping transactions, as web requests do, and returns their sessions.
func requestAtOnce(t *testing.T, db *sql.DB, requests int) (sessions []string) {
	t.Helper()

	transactions := make([]*sql.Tx, 0, requests)

	for range requests {
		tx, err := db.BeginTx(t.Context(), nil)
		require.OK(t, err)

		session, err := sessionOf(t.Context(), tx)
		require.OK(t, err)

		transactions = append(transactions, tx)
		sessions = append(sessions, session)
	}

	for _, tx := range transactions {
		require.OK(t, tx.Commit())
	}

	return sessions
}

type rowQuerier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// sessionOf returns the id of the server's process.
func sessionOf(ctx context.Context, db rowQuerier) (session string, err error) {
	err = db.QueryRowContext(ctx, "SELECT pg_backend_pid()").Scan(&session)

	return session, err
}

// countSessions returns how many of the sessions the server still has.
func countSessions(t *testing.T, db *testdb.DB, sessions []string) int {
	t.Helper()

	return db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE pid IN ("+strings.Join(sessions, ", ")+")")
}
