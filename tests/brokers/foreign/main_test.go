// Package foreign_test tests that an inbox handles messages of producers that do not use Watermill. A plain client of
// each broker publishes them. Watermill's subscriber, with the unmarshaler of brokers/amqp, brokers/kafka or
// brokers/nats, delivers them to a router with PostgreSQL.
//
// It also tests what only one broker has: dead letters and delivery counts of RabbitMQ, several groups and transactions
// of Kafka, several consumers and repeated headers of NATS; and the code in docs/other-brokers.md for Redis Streams, Google
// Pub/Sub and Amazon SQS.
package foreign_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m, leaks.OfBrokerClients()...) }
