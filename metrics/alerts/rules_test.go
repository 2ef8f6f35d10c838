package alerts_test

import (
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
)

var queries = parser.NewParser(parser.Options{})

// alertRules are those of rules.yml, by name.
func alertRules(t *testing.T) map[string]rulefmt.Rule {
	t.Helper()

	groups, errs := rulefmt.ParseFile("rules.yml", false, model.UTF8Validation, queries, slog.Default())
	for _, err := range errs {
		t.Fatal(err)
	}

	found := make(map[string]rulefmt.Rule)

	for _, g := range groups.Groups {
		for _, r := range g.Rules {
			found[r.Alert] = r
		}
	}

	return found
}

// TestAlertsKeepServicesApart shows each alert firing for one service, and not firing a step before there is a reason. Another
// service is healthy, with an inbox of the same name, and neither hides the alert nor has it. It is there twice: as another job,
// and as the same job in another namespace. Two processes of each service see the same, which makes one alert.
//
// Series are in the notation of promtool's unit tests, a value a minute, and begin in 1970.
//
// Report: https://github.com/etcd-io/etcd/issues/20996.
func TestAlertsKeepServicesApart(t *testing.T) {
	t.Parallel()

	type at struct {
		minutes int
		firing  string // labels of what fires, "" for nothing
	}

	all := alertRules(t)
	tested := make(map[string]bool)

	for name, test := range map[string]struct {
		sick, healthy string
		want          []at
	}{
		"InboxConsumerUnhealthy": {
			`inbox_consumer_state{inbox="i", consumer="c", state="healthy"} 1x9 stale _x9 1x9
			inbox_consumer_state{inbox="i", consumer="c", state="failing"} _x10 1x2 stale
			inbox_consumer_state{inbox="i", consumer="c", state="down"} _x13 1x6 stale`,
			`inbox_consumer_state{inbox="i", consumer="c", state="idle"} 1x30
			inbox_consumer_state{inbox="i", consumer="deployed", state="down"} _x10 1x2 stale`,
			[]at{{14, ""}, {15, `{consumer="c", inbox="i"}`}, {20, ""}},
		},
		"InboxConsumerUnhealthy, between the scrapes of a crashing process": {
			`inbox_consumer_state{inbox="i", consumer="c", state="restarting"} 1 stale _x4 1 stale
			inbox_consumer_state{inbox="i", consumer="c", state="healthy"} _x12 1 stale`,
			`inbox_consumer_state{inbox="i", consumer="c", state="healthy"} 1 stale`,
			[]at{{4, ""}, {9, `{consumer="c", inbox="i"}`}, {12, ""}, {20, ""}},
		},
		"InboxConsumerUnhealthy, although scrapes are missed": {
			`inbox_consumer_state{inbox="i", consumer="c", state="healthy"} 1x9 stale _x7 1x5
			inbox_consumer_state{inbox="i", consumer="c", state="stalled"} _x10 1 stale 1 stale _ 1 stale 1 stale`,
			`inbox_consumer_state{inbox="i", consumer="c", state="down"} _x10 1x2 stale`,
			[]at{{14, ""}, {15, `{consumer="c", inbox="i"}`}, {16, `{consumer="c", inbox="i"}`}, {18, ""}},
		},
		"InboxConsumerUnhealthy, when a healthy service begins to crash": {
			`inbox_consumer_state{inbox="i", consumer="c", state="healthy"} 1x9 stale
			inbox_consumer_state{inbox="i", consumer="c", state="restarting"} _x11 1 stale _x3 1 stale _x4 1 stale`,
			`inbox_consumer_state{inbox="i", consumer="c", state="restarting"} _x10 1 stale
			inbox_consumer_state{inbox="i", consumer="c", state="healthy"} _x11 1 stale`,
			[]at{{15, ""}, {16, `{consumer="c", inbox="i"}`}, {21, `{consumer="c", inbox="i"}`}},
		},
		"InboxConsumerUnhealthy, until the consumer is removed": {
			`inbox_consumer_state{inbox="i", consumer="c", state="down"} 1x9 stale
			inbox_consumer_state{inbox="i", consumer="other", state="healthy"} 1x20`,
			`inbox_consumer_state{inbox="i", consumer="c", state="healthy"} 1x20`,
			[]at{{9, `{consumer="c", inbox="i"}`}, {10, ""}},
		},
		"InboxMostAttemptsFail": {
			`inbox_failures_total{inbox="i", consumer="c"} 0+9x20 180x20
			inbox_processed_total{inbox="i", consumer="c"} 0+1x40`,
			`inbox_failures_total{inbox="i", consumer="c"} 0+10x40
			inbox_processed_total{inbox="i", consumer="c"} 0+90x40
			inbox_failures_total{inbox="i", consumer="burst"} 0+900x3 2700x36
			inbox_processed_total{inbox="i", consumer="burst"} 0+1x40
			inbox_failures_total{inbox="i", consumer="postponed"} 0+60x40
			inbox_processed_total{inbox="i", consumer="postponed"} 0x40`,
			[]at{{10, ""}, {12, `{consumer="c", inbox="i"}`}, {26, ""}},
		},
		"InboxMostAttemptsFail, not by polling": {
			`inbox_failures_total{inbox="i", consumer="c"} 0+15x20
			inbox_postponed_total{inbox="i", consumer="c"} 0+6x20
			inbox_processed_total{inbox="i", consumer="c"} 0+1x20`,
			`inbox_failures_total{inbox="i", consumer="c"} 0+6x20
			inbox_postponed_total{inbox="i", consumer="c"} 0+6x20
			inbox_processed_total{inbox="i", consumer="c"} 0+1x20`,
			[]at{{15, `{consumer="c", inbox="i"}`}},
		},
		"InboxMostAttemptsFail, if postponed events pile up without a success": {
			`inbox_postponed_total{inbox="i", consumer="c"} 0+60x40
			inbox_processed_total{inbox="i", consumer="c"} 0x30 1+1x9
			inbox_unfinished_events{inbox="i", consumer="c", state="waiting"} 0+100x10 1000x30`,
			`inbox_postponed_total{inbox="i", consumer="c"} 0+60x40
			inbox_unfinished_events{inbox="i", consumer="c", state="waiting"} 0 50x40`,
			[]at{{14, ""}, {15, `{consumer="c", inbox="i"}`}, {30, `{consumer="c", inbox="i"}`}, {32, ""}},
		},
		"InboxDatabaseNotReached, unless the last process was marked": {
			`inbox_up{inbox="i"} 1x10 stale
			inbox_scales_to_zero{inbox="i", instance="a"} 1 stale
			inbox_scales_to_zero{inbox="i", instance="b"} _x10 0 stale`,
			`inbox_up{inbox="i"} 1x10 stale
			inbox_scales_to_zero{inbox="i", instance="a"} 0 stale
			inbox_scales_to_zero{inbox="i", instance="b"} _x10 1 stale`,
			[]at{{20, `{inbox="i"}`}, {1389, `{inbox="i"}`}, {1400, ""}},
		},
		"InboxDatabaseNotReached, by a marked job that runs": {
			`inbox_up{inbox="i"} 1 0x10
			inbox_scales_to_zero{inbox="i"} 1 stale`,
			`inbox_up{inbox="i"} 1x10`,
			[]at{{8, `{inbox="i"}`}},
		},
		"InboxDatabaseNotReached": {
			`inbox_up{inbox="i", instance="a"} 1x9 0x20
			inbox_up{inbox="i", instance="b"} 0x20 1x20`,
			`inbox_up{inbox="i"} 1x40`,
			[]at{{9, ""}, {14, ""}, {16, `{inbox="i"}`}, {25, ""}},
		},
		"InboxDatabaseNotReached, since no process runs": {
			`inbox_up{inbox="i"} 0x20 _x60`,
			`inbox_up{inbox="i"} 1x80`,
			[]at{{4, ""}, {7, `{inbox="i"}`}, {22, `{inbox="i"}`}, {30, `{inbox="i"}`}, {80, `{inbox="i"}`}},
		},
		"InboxDatabaseNotReached, since no process runs in one of two clusters": {
			`inbox_up{inbox="i", cluster="a"} 1x1500 _x60
			inbox_up{inbox="i", cluster="b"} 1x1560`,
			`inbox_up{inbox="i"} 1x1560`,
			[]at{{1509, ""}, {1514, `{cluster="a", inbox="i"}`}},
		},
		"InboxDatabaseNotReached, not by a deploy that changes a label": {
			`inbox_up{inbox="i", version="1"} 1x1500 _x1500
			inbox_up{inbox="i", version="2"} _x1490 1x1510`,
			`inbox_up{inbox="i"} 1x3000`,
			[]at{{1514, ""}, {2880, ""}, {2920, ""}, {3000, ""}},
		},
		"InboxDatabaseNotReachedBySome": {
			`inbox_up{inbox="i", instance="a"} 1x9 0x30
			inbox_up{inbox="i", instance="b"} 1x20 0x20`,
			`inbox_up{inbox="i"} 1x40`,
			[]at{{9, ""}, {14, ""}, {16, `{inbox="i"}`}, {25, ""}},
		},
		"InboxSubscriberNotReady": {
			`inbox_subscriber_ready{inbox="i", consumer="c", instance="a"} 1x9 0x10 1x20
			inbox_subscriber_ready{inbox="i", consumer="c", instance="b"} 1x40`,
			`inbox_subscriber_ready{inbox="i", consumer="c"} 1x12 0x2 1x25`,
			[]at{{9, ""}, {14, ""}, {16, `{consumer="c", inbox="i"}`}, {22, ""}},
		},
		"InboxEventsUnprocessed": {
			`inbox_oldest_unprocessed_seconds{inbox="i", consumer="c"} 0+60x30`,
			`inbox_oldest_unprocessed_seconds{inbox="i", consumer="c"} 0x30`,
			[]at{{10, ""}, {15, ""}, {16, `{consumer="c", inbox="i"}`}},
		},
		"InboxEventsUnprocessed, unless their consumer is paused": {
			`inbox_oldest_unprocessed_seconds{inbox="i", consumer="c"} 0+60x60
			inbox_paused{inbox="i", consumer="c"} 1x30 0x30`,
			`inbox_oldest_unprocessed_seconds{inbox="i", consumer="c"} 0x60`,
			[]at{{20, ""}, {30, ""}, {38, `{consumer="c", inbox="i"}`}},
		},
		"InboxMessagesUnpublished": {
			`inbox_oldest_unpublished_seconds{inbox="i", consumer="c"} 0+60x30 stale
			inbox_up{inbox="i"} 1x40`,
			`inbox_oldest_unpublished_seconds{inbox="i", consumer="c"} 0+60x5 0+60x5 stale`,
			[]at{{10, ""}, {15, ""}, {16, `{consumer="c", inbox="i"}`}, {32, ""}},
		},
		"InboxConsumerPaused": {
			`inbox_paused{inbox="i", consumer="c"} _x9 1x40 _x20`,
			`inbox_paused{inbox="i", consumer="c"} _x9 1x20 _x40`,
			[]at{{38, ""}, {41, `{consumer="c", inbox="i"}`}, {59, ""}},
		},
		"InboxDeadLettersGrowing": {
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} _x19 1x30 2x30
			inbox_unfinished_events{inbox="i", consumer="c", state="received"} 0+9x75
			inbox_up{inbox="i"} 1x75`,
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} 5x20 stale 5x54
			inbox_up{inbox="i"} 1x20 0 1x54`, // once the database was not reached
			[]at{{18, ""}, {20, `{consumer="c", inbox="i"}`}, {36, ""}, {45, ""}, {55, `{consumer="c", inbox="i"}`}},
		},
		"InboxDeadLettersGrowing, above what is counted": {
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} 25000x60
			inbox_dead_letters_total{inbox="i", consumer="c"} 7x30 8x30`,
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} 25000x60
			inbox_dead_letters_total{inbox="i", consumer="c"} 7x60`,
			[]at{{30, ""}, {32, `{consumer="c", inbox="i"}`}, {50, ""}},
		},
		"InboxDeadLettersGrowing, not by a limit that changes": { // at 20 there is one topic instead of two, at 40 all are counted
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} 12501x19 25001x19 30000x40
			inbox_unfinished_events_at_least{inbox="i", consumer="c"} 1x39 0x40
			inbox_dead_letters_total{inbox="i", consumer="c"} 7x80`,
			`inbox_unfinished_events{inbox="i", consumer="c", state="dead"} 5x80`,
			[]at{{19, ""}, {20, ""}, {34, ""}, {39, ""}, {40, ""}, {54, ""}, {55, ""}, {70, ""}},
		},
		"InboxRefusedLettersStay": {
			`inbox_refused_letters{inbox="i", consumer="c"} 0x9 2x20 0x20`,
			`inbox_refused_letters{inbox="i", consumer="c"} 0x9 2x13 0x27`,
			[]at{{24, ""}, {26, `{consumer="c", inbox="i"}`}, {35, ""}},
		},
		"InboxKeysBlocked": {
			`inbox_blocked_keys{inbox="i", consumer="c"} 0x9 2x20 0x20`,
			`inbox_blocked_keys{inbox="i", consumer="c"} 0x50`,
			[]at{{14, ""}, {16, `{consumer="c", inbox="i"}`}, {35, ""}},
		},
		"InboxEventIDsCollide": {
			`inbox_collisions_total{inbox="i", consumer="c"} _x10 1x30 2x30`,
			`inbox_collisions_total{inbox="i", consumer="c"} 0x70`,
			[]at{{9, ""}, {11, `{consumer="c", inbox="i"}`}, {30, ""}, {42, `{consumer="c", inbox="i"}`}, {60, ""}},
		},
		"InboxDuplicatesJumping": {
			`inbox_duplicates_total{inbox="i", consumer="c"} 0+60x1600 96000+1200x40`,
			`inbox_duplicates_total{inbox="i", consumer="c"} 0+6000x1640`,
			[]at{{1600, ""}, {1620, `{consumer="c", inbox="i"}`}},
		},
		"InboxUpkeepNotRunning": {
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="stale"} 60x60
			inbox_up{inbox="i"} 1x60
			inbox_up{inbox="never"} _x30 1x30`,
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="stale"} 0+60x60
			inbox_upkeep_last_success_timestamp_seconds{inbox="never", duty="stale"} 0+60x60
			inbox_up{inbox="i"} 1x60
			inbox_up{inbox="never"} 1x60`,
			[]at{{15, ""}, {20, ""}, {23, `{inbox="i"}`}, {34, `{inbox="i"}`}, {38, `{inbox="i"} {inbox="never"}`}},
		},
		"InboxUpkeepFailing": {
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60x60 3600x20
			inbox_upkeep_last_failure_timestamp_seconds{inbox="i", duty="purge"} 30x9 600x80
			inbox_upkeep_last_failure_timestamp_seconds{inbox="i", duty="stale"} _x20 1200x80`,
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60+60x90
			inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="stale"} 60+60x90
			inbox_upkeep_last_failure_timestamp_seconds{inbox="i", duty="purge"} 30x90`,
			[]at{{39, ""}, {41, `{duty="purge", inbox="i"}`}, {60, `{duty="purge", inbox="i"} {duty="stale", inbox="i"}`}, {65, `{duty="stale", inbox="i"}`}, {85, ""}},
		},
		"InboxPurgeNotRunning": { // with a retention of an hour that is 72 minutes
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60x200
			inbox_retention_seconds{inbox="i"} 3600x200`,
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60+60x200
			inbox_retention_seconds{inbox="i"} 2592000x200`,
			[]at{{73, ""}, {102, ""}, {104, `{inbox="i"}`}},
		},
		"InboxPurgeNotRunning, which a service without a retention does not need": {
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60x200
			inbox_retention_seconds{inbox="i"} 3600x200`,
			`inbox_upkeep_last_success_timestamp_seconds{inbox="i", duty="purge"} 60x200
			inbox_retention_seconds{inbox="i"} 0x200`,
			[]at{{104, `{inbox="i"}`}},
		},
		"InboxOldestPartitionNotDropped": { // with a retention of an hour that is a day and 72 minutes
			`inbox_oldest_partition_end_timestamp_seconds{inbox="i"} 0x1600
			inbox_retention_seconds{inbox="i"} 3600x1600`,
			`inbox_oldest_partition_end_timestamp_seconds{inbox="i"} 0+60x1600
			inbox_retention_seconds{inbox="i"} 2592000x1600`,
			[]at{{1540, ""}, {1545, `{inbox="i"}`}},
		},
		"InboxRetentionTooShort": {
			`inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="600"} 0+10x90
			inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="7200"} 0+10x30 330+30x60
			inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="+Inf"} 0+10x30 330+30x60
			inbox_retention_seconds{inbox="i"} 3600x90`,
			`inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="600"} 0+1000000x90
			inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="+Inf"} 0+1000000x90
			inbox_retention_seconds{inbox="i"} 2592000x90`,
			[]at{{30, ""}, {60, `{inbox="i"}`}},
		},
		"InboxRetentionTooShort, beyond the largest bucket": {
			`inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="2592000"} 0+10x90
			inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="+Inf"} 0+30x90
			inbox_retention_seconds{inbox="i"} 7776000x90`,
			`inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="600"} 0+10x90
			inbox_event_lag_seconds_bucket{inbox="i", consumer="c", le="+Inf"} 0+10x90
			inbox_retention_seconds{inbox="i"} 7776000x90`,
			[]at{{10, ""}, {30, `{inbox="i"}`}},
		},
		"InboxRetentionTooShort, with native histograms": {
			`inbox_event_lag_seconds{inbox="i", consumer="c"} _x20 {{schema:0 sum:1 count:3 offset:9 buckets:[1 0 0 0 2]}}+{{schema:0 sum:1 count:3 offset:9 buckets:[1 0 0 0 2]}}x70
			inbox_retention_seconds{inbox="i"} 3600x90`,
			`inbox_event_lag_seconds{inbox="i", consumer="c"} {{schema:0 sum:1 count:900000 offset:9 buckets:[900000]}}+{{schema:0 sum:1 count:900000 offset:9 buckets:[900000]}}x90
			inbox_retention_seconds{inbox="i"} 2592000x90`,
			[]at{{30, ""}, {60, `{inbox="i"}`}},
		},
	} {
		alertName, _, _ := strings.Cut(name, ",")

		rule, ok := all[alertName]
		if !ok {
			t.Errorf("no alert %s", alertName)

			continue
		}

		tested[alertName] = true

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			// Series load in random order, and the storage refuses samples long before its first sample.
			load := "load 1m\n  first_sample 0\n\nload 1m\n" +
				ofService(`job="billing", namespace="shop"`, test.sick) +
				ofService(`job="mailer", namespace="shop"`, test.healthy) +
				ofService(`job="billing", namespace="staging"`, test.healthy)
			storage := promqltest.LoadedStorage(t, load)
			query := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery), storage)

			alert := newAlert(t, rule)
			pending := int(time.Duration(rule.For).Minutes()) + 1 // for how long at most: what was before makes no difference
			minute := 0

			for _, at := range test.want {
				for minute = max(minute, at.minutes-pending); minute <= at.minutes; minute++ {
					_, err := alert.Eval(t.Context(), 0, time.Unix(int64(minute)*60, 0), query, &url.URL{}, 0)
					if err != nil {
						t.Fatal(err)
					}
				}

				want := strings.ReplaceAll(at.firing, `"}`, `", job="billing", namespace="shop"}`)
				if got := firing(t, alert); got != want {
					t.Errorf("after %d minutes %q fires, want %q", at.minutes, got, want)
				}
			}
		})
	}

	for name := range all {
		if !tested[name] {
			t.Errorf("alert %s has no test", name)
		}
	}
}

func newAlert(t *testing.T, rule rulefmt.Rule) *rules.AlertingRule {
	t.Helper()

	expr, err := queries.ParseExpr(rule.Expr)
	requireOK(t, err)

	return rules.NewAlertingRule(rule.Alert, expr, time.Duration(rule.For), 0, labels.FromMap(rule.Labels),
		labels.FromMap(rule.Annotations), labels.EmptyLabels(), "", true, slog.Default())
}

// ofService adds labels to series. Those without the label instance are there twice, for two processes.
func ofService(labels, series string) string {
	var load strings.Builder

	for line := range strings.Lines(series) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), "{")
		if strings.Contains(rest, "instance=") {
			fmt.Fprintf(&load, "  %s{%s, %s\n", name, labels, rest)

			continue
		}

		for _, instance := range []string{"a", "b"} {
			fmt.Fprintf(&load, "  %s{%s, instance=%q, pod=%q, %s\n", name, labels, instance, instance, rest)
		}
	}

	return load.String()
}

// firing returns the labels of what fires, but for those that the rule adds.
func firing(t *testing.T, alert *rules.AlertingRule) string {
	t.Helper()

	var found []string

	for _, a := range alert.ActiveAlerts() {
		if a.State != rules.StateFiring {
			continue
		}

		found = append(found, labels.NewBuilder(a.Labels).Del("alertname", "severity").Labels().String())

		a.Annotations.Range(func(l labels.Label) {
			if strings.Contains(l.Value, "error expanding") || strings.Contains(l.Value, "{{") {
				t.Errorf("annotation %s: %s", l.Name, l.Value)
			}
		})
	}

	slices.Sort(found)

	return strings.Join(found, " ")
}

// TestRunbooks fails unless each alert leads to a heading of the guide.
func TestRunbooks(t *testing.T) {
	t.Parallel()

	guide, err := os.ReadFile(filepath.Join("..", "..", "docs", "operations.md"))
	if err != nil {
		t.Fatal(err)
	}

	for name, rule := range alertRules(t) {
		if !strings.HasSuffix(rule.Annotations["runbook_url"], "/docs/operations.md#"+strings.ToLower(name)) {
			t.Errorf("%s has the runbook %q", name, rule.Annotations["runbook_url"])
		}

		if !strings.Contains(string(guide), "\n### "+name+"\n") {
			t.Errorf("docs/operations.md has no heading %s", name)
		}
	}
}
