package metrics

import (
	"maps"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge/figures"
)

func TestConsumersThatShareALabelAddCountsAndReportTheLargestAge(t *testing.T) {
	t.Parallel()

	stats := inbox.Stats{
		Consumers: []inbox.ConsumerStats{
			{Consumer: "a", Dead: 1, BlockedKeys: 2, Collisions: 3, Refused: 4, AtLeast: true, OldestUnprocessed: 5 * time.Second},
			{Consumer: "b", Dead: 10, BlockedKeys: 20, Collisions: 30, Refused: 40, AtLeast: true, OldestUnprocessed: 3 * time.Second},
		},
		Unpublished: []inbox.UnpublishedStats{
			{Consumer: "a", Events: 6, Oldest: 7 * time.Second},
			{Consumer: "b", Events: 60, Oldest: 8 * time.Second},
		},
		Paused: []string{"a", "b"},
	}
	want := map[string]float64{
		"unfinished_events": 11, "blocked_keys": 22, "collision_letters": 33, "refused_letters": 44, "unpublished_events": 66,
		"unfinished_events_at_least": 1, "paused": 1, "oldest_unprocessed_seconds": 5, "oldest_unpublished_seconds": 8,
	}

	g := gauges{label: func(string) string { return other }}
	got := make(map[string]float64)

	for _, f := range figures.All {
		for labels, value := range g.series(f, stats) {
			if labels[0] == other {
				got[f.Prometheus] += value
			}
		}
	}

	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
