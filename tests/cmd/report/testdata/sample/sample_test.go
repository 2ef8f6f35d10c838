// Package sample is the input of the report's tests.
package sample

import "testing"

func TestUnit(*testing.T) {}

func TestEngines(t *testing.T) {
	t.Attr("server", "nats")
	t.Attr("omitted", "mariadb")
	t.Run("sqlite", func(t *testing.T) { t.Attr("server", "sqlite") })
	t.Run("name/with/slashes", func(t *testing.T) { t.Attr("server", "postgres") })
}

func TestOmitted(t *testing.T) { t.Attr("omitted", "kafka") }

func TestFailure(t *testing.T) {
	t.Run("child", func(t *testing.T) { t.Error("wrong balance") })
}

func TestPanic(*testing.T) {
	go func() { panic("broken handler") }()

	select {}
}

// go test attributes this crash to the parallel subtest, which has passed.
func TestLateCrash(t *testing.T) {
	t.Run("child", func(t *testing.T) { t.Parallel() })
	t.Cleanup(func() {
		go func() { panic("broken worker") }()

		select {}
	})
}
