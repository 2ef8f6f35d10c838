package remedies_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	wmhttp "github.com/ThreeDotsLabs/watermill-http/v2/pkg/http"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRecipesForRequests(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "registering a webhook",
		sections: []string{"docs/recipes.md#webhooks"},
		run:      receiveWebhooks,
		want:     "1 effects, 0 repeated, 0 poisoned, 1 stored",
	}, {
		name:     "a refused message in the outbox",
		sections: []string{"docs/outputs.md#publish-from-a-web-request"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      publishBehindARefusedMessage,
		want:     "[0 1]",
	}})
}

// receiveWebhooks posts two events twice each. The handler refuses the second event.
func receiveWebhooks(t *testing.T, s *shop) string {
	s.open(inbox.WithKnownProducers())
	s.skipRetryingMiddlewares()

	sub, err := wmhttp.NewSubscriber("127.0.0.1:0", wmhttp.SubscriberConfig{}, nil)
	require.OK(t, err)

	handle := func(msg *message.Message) error {
		if msg.UUID == "refused" {
			return errors.New("unknown customer")
		}

		return s.charge(msg)
	}

	_, err = s.ib.AddConsumerHandler(s.router, "billing", "/github", sub, handle, inbox.WithoutOrder())
	require.OK(t, err)
	s.run()

	ended := running.Go(func() error { return sub.StartHTTPServer() })

	t.Cleanup(func() {
		require.OK(t, sub.Close())
		require.ErrorIs(t, require.Await(t, "the server's end", ended), http.ErrServerClosed)
	})
	require.Eventually(t, "the server listens", func() bool { return sub.Addr() != nil })

	url := "http://" + sub.Addr().String() + "/github"

	for _, id := range []string{"accepted", "refused", "accepted", "refused"} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(id))
		require.OK(t, err)
		request.Header.Set(wmhttp.HeaderUUID, id)
		request.Close = true

		response, err := http.DefaultClient.Do(request)
		require.OK(t, err)
		require.OK(t, response.Body.Close())
		require.Equal(t, "the status", response.StatusCode, http.StatusOK)
	}

	return fmt.Sprintf("%s, %d stored", s.summary(), len(testdb.Unfinished(t, s.ib)))
}

// publishBehindARefusedMessage returns the order in which two messages arrive once the broker accepts the first.
func publishBehindARefusedMessage(t *testing.T, s *shop) string {
	var (
		refusals atomic.Int64
		repaired atomic.Bool
	)

	s.broker.Check = func(_ string, msg *message.Message) error {
		if numberOf(msg) > 0 || repaired.Load() {
			return nil
		}

		refusals.Add(1)

		return errors.New("the message is too large")
	}

	outbox := startSQLOutbox(t, s)
	request := func(number int) error {
		tx, err := s.pool.BeginTx(t.Context(), nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()

		events, err := outbox.publisher(tx)
		if err != nil {
			return err
		}

		if err := events.Publish("invoices", newOrder(number)); err != nil {
			return err
		}

		return tx.Commit()
	}

	require.OK(t, request(0))
	require.Eventually(t, "a refusal", func() bool { return refusals.Load() > 0 })

	answered := running.Go(func() error { return request(1) })

	if s.db.Engine == testdb.MySQL {
		s.db.AwaitLock(t, "")
	} else {
		require.Eventually(t, "the request is not blocked", func() bool { return len(answered) > 0 })
	}

	earlier := refusals.Load()

	require.Eventually(t, "another refusal", func() bool { return refusals.Load() > earlier })
	require.Equal(t, "forwarded messages", s.broker.Distinct("invoices"), 0)

	repaired.Store(true)
	require.OK(t, require.Await(t, "the request's end", answered))
	require.Eventually(t, "both messages", func() bool { return s.broker.Distinct("invoices") == 2 })

	sent := s.broker.On("invoices")

	return fmt.Sprint([]int{numberOf(sent[0]), numberOf(sent[1])})
}
