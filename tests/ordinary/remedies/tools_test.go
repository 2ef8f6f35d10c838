package remedies_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	wmhttp "github.com/ThreeDotsLabs/watermill-http/v2/pkg/http"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-chi/chi"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestToolsAroundAService(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "a webhook that has become a dead letter", // ThrillhouseBot 89
		sections: []string{"docs/recipes.md#webhooks"},
		run:      repairAWebhook,
		problem:  "map[]",
		want:     "map[push:1]",
	}, {
		name:     "the rollbacks of a readiness probe",
		sections: []string{"docs/wiring.md#probes"},
		engines:  testdb.Postgres,
		run:      countRollbacksOfProbes,
		want:     "10 probes, 10 rollbacks",
	}})
}

// repairAWebhook fixes the cause of a dead letter. Then the sender resends the webhook, or the operator requeues it.
func repairAWebhook(t *testing.T, s *shop) string {
	s.expected = []string{"dead-letter"}
	s.open(inbox.WithKnownProducers())
	s.middlewares = nil

	mux := chi.NewRouter()
	unmarshal := func(_ string, r *http.Request) (*message.Message, error) {
		msg := message.NewMessage("", []byte("push"))
		msg.Metadata.Set("X-GitHub-Delivery", r.Header.Get("X-GitHub-Delivery"))

		return msg, nil
	}

	webhooks, err := wmhttp.NewSubscriber("", wmhttp.SubscriberConfig{Router: mux, UnmarshalMessageFunc: unmarshal}, nil)
	require.OK(t, err)

	var isFixed atomic.Bool

	_, err = s.ib.AddConsumerHandler(s.router, "billing", "/github", webhooks, func(msg *message.Message) error {
		if !isFixed.Load() {
			return errFirstAttempt
		}

		return s.charge(msg)
	}, inbox.WithoutOrder(), inbox.WithMaxAttempts(1))
	require.OK(t, err)

	s.run()
	t.Cleanup(func() { require.OK(t, webhooks.Close()) })

	send := func() {
		request, response := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/github", nil), httptest.NewRecorder()
		request.Header.Set("X-GitHub-Delivery", "delivery-1")
		mux.ServeHTTP(response, request)
		require.Equal(t, "status", response.Code, http.StatusOK)
	}

	send()
	testdb.AwaitDead(t, s.ib, 1)
	isFixed.Store(true)

	send()

	dead := testdb.Dead(t, s.ib)
	require.Equal(t, "dead letters after the resend", len(dead), 1)

	if s.follows {
		s.command(succeeds, "requeue", dead[0].Key.String())
		s.db.AwaitEffects(t, "push")
	}

	return fmt.Sprint(s.db.Effects(t))
}

// countRollbacksOfProbes reads the counter that PostgreSQL's monitors read.
func countRollbacksOfProbes(t *testing.T, s *shop) string {
	const probes = 10

	apart := s.db.OpenApart(t)
	rollbacks := func() int {
		apart.SetMaxIdleConns(0) // a connection reports its counts when it ends
		require.Eventually(t, "the connections end", func() bool {
			return s.db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1", s.db.Schema) == 0
		})

		return s.db.Int(t, "SELECT xact_rollback FROM pg_stat_database WHERE datname = $1", s.db.Schema)
	}

	ib := apart.New(t)
	before := rollbacks()

	for range probes {
		require.OK(t, ib.Ready(t.Context()))
	}

	require.Eventually(t, "the rollbacks are counted", func() bool { return rollbacks()-before >= probes })

	return fmt.Sprintf("%d probes, %d rollbacks", probes, rollbacks()-before)
}
