package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// If this fails, run `make bench_report`. Nobody may edit numbers in the page or in a chart.
func TestPageAndChartsHaveTheMeasuredNumbers(t *testing.T) {
	t.Parallel()

	files, err := publish("../../..")
	require.OK(t, err)

	for path, want := range files {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not what the results in tests/bench lead to: run `make bench_report`", path)
		}
	}
}
