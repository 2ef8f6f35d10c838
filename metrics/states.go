package metrics

import (
	"os"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
	"github.com/watermill-inbox/inbox/internal/bridge/figures"
)

// states exports the verdicts of [inbox.Inbox.Health].
type states struct {
	state, scalesToZero *prometheus.Desc

	// labels has its own limit, because Health also lists other services' consumers, which must not use up the labels
	// of this process's events.
	labels consumerLabels

	// startCounters exports a consumer's counters as 0 before its first event. New sets it to [counters.startAtZero].
	startCounters func(label string)
}

func newStates(c config) *states {
	return &states{
		state: c.desc("consumer_state",
			"1 for the current state of each consumer, across all processes.", "consumer", "state"),
		scalesToZero: c.desc("scales_to_zero",
			"Whether all consumers of this process are marked as scaling to zero or as retired."),
		labels: consumerLabels{max: c.maxConsumers, onNew: func(string) {}},
	}
}

func (s *states) collect(ch chan<- prometheus.Metric, h inbox.Health) {
	if len(h.Consumers) == 0 {
		return
	}

	series := make(map[[2]string]bool) // pairs of a label and a state; a set, because consumers may share a label
	own := ownConsumers(h)
	allMarked := true // Inbox.MarkConsumer has marked all of this process's consumers as scaling to zero or as retired

	for _, c := range h.Consumers {
		label := s.labels.of(c.Consumer)
		series[[2]string{label, string(c.State)}] = true

		// Only this process's consumers count for the marks and get counters. If the process has not reported its
		// consumers, it may run any consumer, so all of them count.
		if own[c.Consumer] || len(own) == 0 {
			allMarked = allMarked && c.Mark != inbox.MarkNone
			s.startCounters(label)
		}
	}

	for labels := range series {
		ch <- prometheus.MustNewConstMetric(s.state, prometheus.GaugeValue, 1, labels[:]...)
	}

	ch <- prometheus.MustNewConstMetric(s.scalesToZero, prometheus.GaugeValue, figures.OneIf[float64](allMarked))
}

// ownConsumers returns the consumers in this process's heartbeats.
func ownConsumers(h inbox.Health) map[string]bool {
	host, _ := os.Hostname() // after an error, the heartbeat's host is empty too
	own := make(map[string]bool)

	for _, p := range h.Processes {
		if p.Host == bridge.Printable(host) && p.PID == os.Getpid() {
			for _, c := range p.Consumers {
				own[c.Consumer] = true
			}
		}
	}

	return own
}
