// Package modes_test tests that handlers do not depend on the mode, and that a service can move from same-transaction
// mode to store-then-process and back, at once or machine by machine, with messages in flight: every effect happens
// once, every output is published with one UUID, and nothing is left behind. Services run in real routers, with an
// in-memory Pub/Sub on every engine, and in processes that are killed, with RabbitMQ, Kafka and NATS.
package modes_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, childSpec.run)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

// migrated limits the pool, and creates the inbox's tables before the test.
func migrated(test func(t *testing.T, db *testdb.DB)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(poolSize)
		db.New(t)
		test(t, db)
	}
}

// poolSize limits connections, because many tests share the server.
const poolSize = 6
