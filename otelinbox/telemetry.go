package otelinbox

import (
	"fmt"
	"strings"

	"go.opentelemetry.io/otel/trace"
)

// scope is the instrumentation scope: the name under which OpenTelemetry reports this package's spans and metrics.
const scope = "github.com/watermill-inbox/inbox/otelinbox"

// Telemetry traces and measures one inbox. It is safe for concurrent use.
type Telemetry struct {
	config

	tracer      trace.Tracer
	instruments *instruments
}

// New returns a Telemetry. It returns an error if an option is invalid or the meter provider refuses an instrument.
func New(opts ...Option) (*Telemetry, error) {
	c, err := newConfig(opts)
	if err != nil {
		return nil, fmt.Errorf("otelinbox: %w", err)
	}

	t := &Telemetry{config: c, tracer: c.tracers.Tracer(scope)}

	t.instruments, err = newInstruments(c)
	if err != nil {
		return nil, fmt.Errorf("otelinbox: creating instruments: %w", err)
	}

	return t, nil
}

// validUTF8 makes a name or an id fit for an attribute, whose strings must be valid UTF-8.
func validUTF8(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
