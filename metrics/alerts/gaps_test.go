package alerts_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
)

// incidents has series that make each alert fire from minute 40 to 45 at least, by the alert's name and a variant.
var incidents = map[string]string{
	"InboxConsumerUnhealthy": `inbox_consumer_state{consumer="c", state="down"} 1x45`,
	"InboxMostAttemptsFail": `inbox_failures_total{consumer="c"} 0+9x45
		inbox_processed_total{consumer="c"} 0+1x45`,
	"InboxMostAttemptsFail, postponed": `inbox_postponed_total{consumer="c"} 0+9x45
		inbox_unfinished_events{consumer="c", state="waiting"} 0+9x45`,
	"InboxDatabaseNotReached": `inbox_up 0x45`,
	"InboxDatabaseNotReached, marked": `inbox_up 0x45
		inbox_scales_to_zero 1x9`,
	"InboxDatabaseNotReachedBySome": `inbox_up{instance="a"} 0x45
		inbox_up{instance="steady"} 1x45`,
	"InboxSubscriberNotReady":            `inbox_subscriber_ready{consumer="c"} 0x45`,
	"InboxEventsUnprocessed":             `inbox_oldest_unprocessed_seconds{consumer="c"} 0+60x45`,
	"InboxMessagesUnpublished":           `inbox_oldest_unpublished_seconds{consumer="c"} 0+60x45`,
	"InboxConsumerPaused":                `inbox_paused{consumer="c"} 1x45`,
	"InboxDeadLettersGrowing":            `inbox_unfinished_events{consumer="c", state="dead"} 1x34 2x10`,
	"InboxDeadLettersGrowing, the first": `inbox_unfinished_events{consumer="c", state="dead"} _x35 1x10`,
	"InboxDeadLettersGrowing, behind collision letters": `inbox_unfinished_events{consumer="c", state="dead"} 0x45
		inbox_unfinished_events_at_least{consumer="c"} 1x45
		inbox_dead_letters_total{consumer="c"} 0x34 1x10`,
	"InboxKeysBlocked":             `inbox_blocked_keys{consumer="c"} 1x45`,
	"InboxRefusedLettersStay":      `inbox_refused_letters{consumer="c"} 1x45`,
	"InboxEventIDsCollide":         `inbox_collisions_total{consumer="c"} _x35 1x10`,
	"InboxDuplicatesJumping":       `inbox_duplicates_total{consumer="c"} 0+600x45`,
	"InboxUpkeepNotRunning":        `inbox_upkeep_last_success_timestamp_seconds{duty="stale"} 0x45`,
	"InboxUpkeepNotRunning, never": `inbox_up 1x45`,
	"InboxUpkeepFailing":           `inbox_upkeep_last_failure_timestamp_seconds{duty="purge"} 1+60x45`,
	"InboxPurgeNotRunning": `inbox_upkeep_last_success_timestamp_seconds{duty="purge"} -9000x45
		inbox_retention_seconds 3600x45`,
	"InboxOldestPartitionNotDropped": `inbox_oldest_partition_end_timestamp_seconds -99000x45
		inbox_retention_seconds 3600x45`,
	"InboxRetentionTooShort": `inbox_event_lag_seconds_bucket{le="7200"} 0+9x45
		inbox_event_lag_seconds_bucket{le="+Inf"} 0+9x45
		inbox_retention_seconds 3600x45`,
}

// ordinaryDay has old dead letters and collisions, and problems that end before they deserve an alert.
const ordinaryDay = `inbox_consumer_state{consumer="c", state="healthy"} 1x45
	inbox_subscriber_ready{consumer="c"} 1x37 0x1 1x5
	inbox_subscriber_ready{consumer="replaced", instance="steady"} _x35 0x3 stale
	inbox_up{instance="steady"} _x35 0x3 stale
	up{instance="steady"} _x35 1x3 stale
	inbox_oldest_unprocessed_seconds{consumer="c"} _x37 700x2 stale
	inbox_oldest_unpublished_seconds{consumer="c"} _x37 700x2 stale
	inbox_blocked_keys{consumer="c"} _x37 1x2 stale
	inbox_refused_letters{consumer="c"} _x30 1x9 stale
	inbox_unfinished_events{consumer="c", state="dead"} 5x45
	inbox_collisions_total{consumer="c"} 1x45
	inbox_upkeep_last_success_timestamp_seconds{duty="stale"} 60+60x45
	inbox_upkeep_last_failure_timestamp_seconds{duty="stale"} 1x45`

func TestGapsNeitherSilenceNorRaiseAnAlert(t *testing.T) {
	t.Parallel()

	// Each pattern repeats. In "s" the query is slow, and in "f" the whole scrape fails.
	patterns := []string{".", "....s", "....f", ".s", ".f", "...ss", "...ff", "..sf"}
	load := "load 1m\n  first_sample 0\n\nload 1m\n"

	for _, pattern := range patterns {
		load += withGaps(t, "ordinary", ordinaryDay, pattern)

		for name, series := range incidents {
			load += withGaps(t, name, series, pattern)
		}
	}

	engine := promqltest.NewTestEngine(t, false, 0, 1_000_000)
	query := rules.EngineQueryFunc(engine, promqltest.LoadedStorage(t, load))

	for name, rule := range alertRules(t) {
		if incidents[name] == "" {
			t.Errorf("%s has no incident", name)
		}

		alert := newAlert(t, rule)

		for at := 40*time.Minute - time.Duration(rule.For); at <= 45*time.Minute; at += time.Minute {
			_, err := alert.Eval(t.Context(), 0, time.Unix(0, 0).Add(at), query, &url.URL{}, 0)
			requireOK(t, err)

			if at < 40*time.Minute {
				continue
			}

			got := firing(t, alert)
			if strings.Contains(got, `inbox="ordinary"`) {
				t.Errorf("%s fires on an ordinary day after %s: %s", name, at, got)
			}

			for incident := range incidents {
				ofAlert, _, _ := strings.Cut(incident, ",")

				noticed := strings.Count(got, fmt.Sprintf("inbox=%q", incident))
				if ofAlert == name && noticed != len(patterns) {
					t.Errorf("%s fires for %d of %d patterns after %s", incident, noticed, len(patterns), at)
				}
			}
		}
	}
}

// withGaps returns an inbox's series as Prometheus stores them if its scrapes follow a pattern. It adds inbox_up if that is
// missing. The instance "steady" has no gaps.
func withGaps(t *testing.T, inbox, series, pattern string) string {
	t.Helper()

	if !strings.HasPrefix(series, "inbox_up ") && !strings.HasPrefix(series, "inbox_up{") {
		series += "\ninbox_up 1x45"
	}

	var load strings.Builder

	for line := range strings.Lines(series) {
		metric, values, err := queries.ParseSeriesDesc(strings.TrimSpace(line))
		requireOK(t, err)

		name := metric.Get("__name__")
		isFromMemory := strings.HasSuffix(name, "_total") || strings.HasSuffix(name, "_bucket") || name == "inbox_subscriber_ready"

		fmt.Fprintf(&load, "  {inbox=%q, job=%q, %s", inbox, pattern, strings.TrimPrefix(metric.String(), "{"))

		for minute, value := range values {
			text := strings.Replace(value.String(), "NaN", "stale", 1)

			switch scrape := pattern[minute%len(pattern)]; {
			case scrape == '.', scrape == 's' && isFromMemory, metric.Get("instance") == "steady":
			case scrape == 's' && name == "inbox_up":
				text = "0"
			default:
				text = "stale"
			}

			load.WriteString(" " + text)
		}

		load.WriteString("\n")
	}

	return load.String()
}
