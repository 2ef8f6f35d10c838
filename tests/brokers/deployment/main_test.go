// Package deployment takes one service through deployments and faults on RabbitMQ, Kafka and NATS. The producer and each
// instance of the consumer are separate processes, and their source is the same for all brokers.
//
// Each trial checks that every event takes effect once and in the order of its key, that no key stalls, how often the broker
// delivers each event, and what the instances log. make test_full runs each scenario once on each broker. .ci/run scenarios:deployment
// runs the long form, which adds an upgrade from the last release and a rollback, and prints the measurements.
package deployment

import (
	"os"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The environment variables that make the test's binary a producer or a consumer.
const (
	producerVariable = "INBOX_TEST_DEPLOYMENT_PRODUCER"
	consumerVariable = "INBOX_TEST_DEPLOYMENT_CONSUMER"
)

func TestMain(m *testing.M) {
	process.Main(producerVariable, produce)
	process.Main(consumerVariable, consume)

	running.SetParallel(6) // a trial mostly waits for the broker's timeouts

	os.Exit(m.Run())
}
