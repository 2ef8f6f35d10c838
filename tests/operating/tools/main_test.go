// Package tools_test checks what the manual says about test tools, containers and drivers around a service. Its cases
// need a process of their own, or a driver that tests/ordinary does not import.
package tools_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }
