// Package readme takes the README's service through deployments and outages, on Watermill's own subscribers and on the
// presets of RabbitMQ, Kafka and NATS. Each instance is a process, and its only option is its table.
// The fleets alternate between the ordinary service and the service with a poison queue, Retry and Timeout.
//
// No fault may lose or repeat an event's effect, or lose an output. Behind a preset, the outputs of a key must keep their
// order. Neither a clean deployment nor a producer's duplicate may double an output.
//
// `make test_full` runs each fault once. `make chaos` repeats the faults in a random order for its whole duration.
package readme

import (
	"flag"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

const instanceVariable = "INBOX_TEST_README_INSTANCE"

var (
	duration = flag.Duration("duration", 0, "for how long TestChaos repeats its faults; 0 runs each fault once")
	seed     = flag.Uint64("seed", 1, "of the order and the lengths of the faults; its parity selects the wirings")
)

func TestMain(m *testing.M) {
	process.Main(instanceVariable, serve)
	running.SetParallel(17) // a fleet mostly waits for timeouts
	m.Run()
}
