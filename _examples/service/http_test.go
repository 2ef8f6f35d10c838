package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/inboxtest"
)

func TestTheServiceIsReadyOnlyWhileItsRouterRuns(t *testing.T) {
	t.Parallel()

	sub, err := newSubscriber(address(t, "INBOX_TEST_NATS"), "billing")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = sub.Close() })

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		t.Fatal(err)
	}

	router.AddConsumerHandler("billing", "orders-"+watermill.NewULID(), sub, func(*message.Message) error { return nil })

	probe := readiness{inboxtest.New(t).Inbox, router, map[string]subscriber{"billing": sub}}
	expect := func(when string, status int) {
		t.Helper()

		response := httptest.NewRecorder()
		if probe.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/ready", nil)); response.Code != status {
			t.Errorf("%s: status %d, want %d", when, response.Code, status)
		}
	}

	expect("before Run", http.StatusServiceUnavailable)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	ended := make(chan error, 1)
	go func() { ended <- router.Run(ctx) }()

	select {
	case <-router.Running():
	case err := <-ended:
		t.Fatalf("the router has ended with %v", err)
	}

	expect("during Run", http.StatusOK)
	stop()

	if err := <-ended; err != nil {
		t.Fatal(err)
	}

	expect("after Run", http.StatusServiceUnavailable)
}
