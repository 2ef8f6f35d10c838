package tracing_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"net/http"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/XSAM/otelsql"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/trace"
)

// openTraced replaces sql.Open. Pass its pool to inbox.New.
func openTraced(driverName, dsn string) (*sql.DB, error) {
	return otelsql.Open(driverName, dsn, otelsql.WithSpanOptions(otelsql.SpanOptions{SpanFilter: inTraceOrHandler}))
}

func inTraceOrHandler(ctx context.Context, _ otelsql.Method, _ string, _ []driver.NamedValue) bool {
	return trace.SpanContextFromContext(ctx).IsValid() || message.HandlerNameFromCtx(ctx) != ""
}

// traceRequests traces an HTTP server, apart from its probes and scrapes.
func traceRequests(mux http.Handler) http.Handler {
	untraced := []string{"/ready", "/live", "/metrics"}

	return otelhttp.NewHandler(mux, "request", otelhttp.WithFilter(func(r *http.Request) bool {
		return !slices.Contains(untraced, r.URL.Path)
	}))
}
