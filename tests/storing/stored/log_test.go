package stored_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// errorsIn returns the logged errors, each as a text.
func errorsIn(logger *watermill.CaptureLoggerAdapter) (texts []string) {
	for _, entry := range logger.Captured()[watermill.ErrorLogLevel] {
		texts = append(texts, fmt.Sprintf("%s: %v %v", entry.Msg, entry.Err, entry.Fields))
	}

	return texts
}

// requireLogged waits for a logged error that contains all words, since a message may be acked first. There must be one.
func requireLogged(t testing.TB, logger *watermill.CaptureLoggerAdapter, words ...string) {
	t.Helper()

	logged := func() (found int) {
		for _, text := range errorsIn(logger) {
			if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) }) {
				found++
			}
		}

		return found
	}

	require.Eventually(t, fmt.Sprintf("an error with %q is logged", words), func() bool { return logged() > 0 })
	require.Equal(t, fmt.Sprintf("errors with %q", words), logged(), 1)
}

func TestLog(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "contains events' ids, and neither payloads nor metadata values", pollingOften(func(t *testing.T, db *testdb.DB) {
		const secret = "4111-1111-1111-1111"

		logger := watermill.NewCaptureLogger()
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib, retryAtOnce, inbox.WithMaxAttempts(1))
		confidential := func(id string) *message.Message {
			msg := message.NewMessage(id, []byte(secret))
			msg.Metadata.Set("card", secret)

			return msg
		}
		send := func(id string) {
			msg := confidential(id)
			p.broker.send(t, orders, msg)
			answer(t, msg)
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
		logger := watermill.NewCaptureLogger()
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib)
		p.store(t, "e1")

		msg := p.next(t)
		_, err := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errBroken })(msg)
		require.ErrorIs(t, err, errBroken)
		msg.Ack()
		p.close(t)

		requireLogged(t, logger, "forgets a failed event", "e1", errBroken.Error())
	}))

	testdb.ForEachDialect(t, "refuses two subscriptions that share a consumer's events", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := watermill.NewCaptureLogger()
		ib := db.New(t, inbox.WithLogger(logger))
		p := start(t, ib)
		subscribe(t, p.subscriber, "refunds")
		require.Equal(t, "errors", errorsIn(logger), nil)

		_, err := p.subscriber.Subscribe(t.Context(), orders)
		require.ErrorNames(t, err, "second-subscription", billing, orders)
		requireLogged(t, logger, "second-subscription", billing)
		require.Equal(t, "errors", len(errorsIn(logger)), 1)
	}))
}
