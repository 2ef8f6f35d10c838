package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/watermill-inbox/inbox"
)

// readiness is the probe that succeeds while the service can handle events.
type readiness struct {
	inbox       *inbox.Inbox
	router      *message.Router
	subscribers map[string]subscriber
}

func (p readiness) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()

	ready := p.router.IsRunning() && p.inbox.Ready(ctx) == nil // IsRunning stays true after the router has stopped

	for _, sub := range p.subscribers {
		ready = ready && sub.Ready(ctx) == nil
	}

	if !ready {
		http.Error(w, "not ready", http.StatusServiceUnavailable)
	}
}

// serveHTTP answers questions about the service until ctx ends.
func serveHTTP(ctx context.Context, listener net.Listener, ready readiness, registry *prometheus.Registry) error {
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("/live", func(http.ResponseWriter, *http.Request) {}) // a restart does not bring the database back
	mux.Handle("/ready", ready)

	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()

	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}

	return nil
}
