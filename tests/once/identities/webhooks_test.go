package identities_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	wmhttp "github.com/ThreeDotsLabs/watermill-http/v2/pkg/http"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-chi/chi"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// serve handles the requests to a path as events.
func (s *service) serve(t *testing.T, path string, unmarshal wmhttp.UnmarshalMessageFunc) http.Handler {
	t.Helper()

	mux, router := chi.NewRouter(), message.NewDefaultRouter(nil)
	sub, err := wmhttp.NewSubscriber("", wmhttp.SubscriberConfig{Router: mux, UnmarshalMessageFunc: unmarshal}, nil)
	require.OK(t, err)

	_, err = s.Inbox.AddConsumerHandler(router, "billing", path, sub, s.write)
	require.OK(t, err)
	running.Run(t, router)

	return mux
}

// UnmarshalGitHub is the example in docs/recipes.md; tests/repository/docs keeps both copies equal.
func TestWebhooksWithABadSignatureDoNotUseUpTheirId(t *testing.T) {
	t.Parallel()

	const ( // GitHub's published test vector
		secret    = "It's a Secret to Everybody"
		body      = "Hello, World!"
		signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
	)

	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), inbox.WithKnownProducers())
	mux := s.serve(t, "/github", UnmarshalGitHub([]byte(secret)))

	post := func(body, signature string) int {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/github", strings.NewReader(body))
		r.Header.Set("X-GitHub-Delivery", "delivery-1")
		r.Header.Set("X-Hub-Signature-256", signature)
		r.Header.Set("Event-Id", "must not replace the id")

		response := httptest.NewRecorder()
		mux.ServeHTTP(response, r)

		return response.Code
	}

	require.Equal(t, "status without a signature", post(body, ""), http.StatusBadRequest)
	require.Equal(t, "status with a changed body", post(body+"!", signature), http.StatusBadRequest)
	require.Equal(t, "recorded events", s.Count(t, "inbox"), 0)

	require.Equal(t, "status of the delivery", post(body, signature), http.StatusOK)
	require.Equal(t, "status of the redelivery", post(body, signature), http.StatusOK)
	s.AwaitOnce(t, "delivery-1")
}

// docs/dead-letters.md lists this among the changes of AddHandler.
func TestWebhooksGetTheHandlersStatusUnlessFailuresAreStored(t *testing.T) {
	t.Parallel()

	refuse := func(msg *message.Message) error {
		wmhttp.SetResponseStatusCode(msg, http.StatusUnprocessableEntity)

		return errors.New("unknown customer")
	}

	for name, test := range map[string]struct {
		add            func(ib *inbox.Inbox, router *message.Router, sub message.Subscriber) error
		status, stored int
	}{
		"plain Watermill": {status: http.StatusUnprocessableEntity, add: func(_ *inbox.Inbox, router *message.Router, sub message.Subscriber) error {
			router.AddConsumerHandler("billing", "/orders", sub, refuse)

			return nil
		}},
		"Middleware": {status: http.StatusUnprocessableEntity, add: func(ib *inbox.Inbox, router *message.Router, sub message.Subscriber) error {
			router.AddConsumerHandler("billing", "/orders", sub, refuse).AddMiddleware(ib.Middleware)

			return nil
		}},
		"AddConsumerHandler": {status: http.StatusOK, stored: 1, add: func(ib *inbox.Inbox, router *message.Router, sub message.Subscriber) error {
			_, err := ib.AddConsumerHandler(router, "billing", "/orders", sub, refuse)

			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db, mux, router := testdb.Open(t, testdb.Default()), chi.NewRouter(), message.NewDefaultRouter(nil)

			sub, err := wmhttp.NewSubscriber("", wmhttp.SubscriberConfig{Router: mux}, nil)
			require.OK(t, err)
			require.OK(t, test.add(db.New(t), router, sub))
			running.Run(t, router)

			request, response := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/orders", strings.NewReader("{}")), httptest.NewRecorder()
			request.Header.Set(wmhttp.HeaderUUID, "order-1")
			mux.ServeHTTP(response, request)

			require.Equal(t, "status", response.Code, test.status)
			require.Equal(t, "recorded events", db.Count(t, "inbox"), test.stored)
		})
	}
}
