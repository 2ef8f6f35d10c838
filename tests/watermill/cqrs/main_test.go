// Package cqrs_test tests the inbox with Watermill's CQRS component. Handlers find the transaction in their context,
// and each handler or group of handlers is a consumer. Tests run a real router with the in-memory Pub/Sub and
// a database. Those whose names begin with "danger:" show the damage that an option of Watermill can do.
package cqrs_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }
