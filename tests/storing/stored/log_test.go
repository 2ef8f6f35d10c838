package stored_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// requireLogged waits for a logged error that contains all words, since a message may be acked first. There must be one.
func requireLogged(t testing.TB, logger fixture.Log, words ...string) {
	t.Helper()
	require.Eventually(t, fmt.Sprintf("an error with %q is logged", words), func() bool { return len(logger.Warnings(words...)) > 0 })
	require.Equal(t, fmt.Sprintf("errors with %q", words), len(logger.Warnings(words...)), 1)
}

func TestLog(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "contains events' ids, and neither payloads nor metadata values", pollingOften(func(t *testing.T, db *testdb.DB) {
		const secret = "4111-1111-1111-1111"

		logger := watermill.NewCaptureLogger() // which records every level
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib, retryAtOnce, inbox.WithMaxAttempts(1))
		send := func(id string) {
			msg := message.NewMessage(id, []byte(secret))
			msg.Metadata.Set("card", secret)
			p.send(t, orders, msg)
			running.AwaitAnswer(t, msg)
		}

		send("")
		send("dead")
		_ = write(db, p.next(t), errBroken)
		p.close(t)
		p = start(t, ib, retryAtOnce, inbox.WithMaxAttempts(1))
		db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" RENAME TO away")
		send("refused")
		db.Exec(t, "ALTER TABLE "+db.Table("away")+" RENAME TO inbox")
		send("lost")

		msg := p.next(t)
		steal(t, db, "lost", time.Hour)
		require.ErrorIs(t, write(db, msg, nil), inbox.ErrLeaseLost)
		p.close(t)

		var all []string

		for _, entries := range logger.Captured() {
			for _, entry := range entries {
				all = append(all, fmt.Sprintf("%s %v %v", entry.Msg, entry.Err, entry.Fields))
			}
		}

		text := strings.Join(all, "\n")
		for _, word := range []string{"event id", "dead", "broken", "nacks", "lease", "lost"} {
			if !strings.Contains(text, word) {
				t.Errorf("the log does not say %q: the test sees too little: %s", word, text)
			}
		}

		if strings.Contains(text, secret) {
			t.Errorf("logged: %s", text)
		}
	}))

	testdb.ForEachDialect(t, "tells of a failed event that a poison queue outside has acked", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib)
		msg := p.receive(t, "e1")
		require.ErrorIs(t, returnInMiddleware(ib, msg, errBroken), errBroken)
		msg.Ack()
		p.close(t)

		requireLogged(t, logger, "forgets a failed event", "e1", errBroken.Error())
	}))

	testdb.ForEachDialect(t, "refuses two subscriptions that share a consumer's events", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib)
		subscribe(t, p.subscriber, "refunds")
		logger.RequireWarnings(t)

		_, err := p.subscriber.Subscribe(t.Context(), orders)
		require.ErrorNames(t, err, "second-subscription", billing, orders)
		requireLogged(t, logger, "second-subscription", billing)
		require.Equal(t, "errors", len(logger.Errors()), 1)
	}))
}
