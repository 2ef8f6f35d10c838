package console

import (
	"slices"
	"testing"
	"time"
)

func TestTicks(t *testing.T) {
	t.Parallel()

	for most, want := range map[int64][]int64{
		0: {1, 0}, 1: {1, 0}, 4: {4, 3, 2, 1, 0}, 5: {6, 4, 2, 0}, 9: {10, 5, 0}, 290: {300, 200, 100, 0}, 2001: {3000, 2000, 1000, 0},
	} {
		if got := ticksFor(most); !slices.Equal(got, want) {
			t.Errorf("up to %d: got %v, want %v", most, got, want)
		}
	}
}

func TestBarsAreStacked(t *testing.T) {
	t.Parallel()

	c := newBarChart(series{Name: "handled", Values: []int64{0, 1500, 1000}}, series{Name: "failed", Values: []int64{0, 1, 0}})

	// The axis ends at 2,000, and the single failure is still visible.
	paths := []string{c.Layers[0].Path, c.Layers[1].Path}
	if want := []string{"M11 100.0v-75.0h8v75.0zM21 100.0v-50.0h8v50.0z", "M11 25.0v-2.0h8v2.0z"}; !slices.Equal(paths, want) {
		t.Errorf("got %q, want %q", paths, want)
	}

	want := []column{{0, "2 min ago: none"}, {10, "1 min ago: 1,500 handled, 1 failed"}, {20, "This minute: 1,000 handled"}}
	if !slices.Equal(c.Columns, want) {
		t.Errorf("got %v, want %v", c.Columns, want)
	}
}

func TestALineSkipsUnmeasuredMinutes(t *testing.T) {
	t.Parallel()

	c := newLineChart(series{Values: []int64{4, 0, 0, 2}}, []bool{true, false, true, true})
	if got, want := c.Layers[0].Path, "M5 0.0L5 0.0M25 100.0L25 100.0L35 50.0"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheRateAllowsForTheMinuteInProgress(t *testing.T) {
	t.Parallel()

	for elapsed, last := range map[time.Duration]int64{-time.Hour: 0, 30 * time.Second: 30, time.Hour: 60} {
		if got := recentRate([]int64{9000, 60, 60, 60, 60, 60, last}, elapsed); got != 60 {
			t.Errorf("after %s: got %v, want 60", elapsed, got)
		}
	}
}
