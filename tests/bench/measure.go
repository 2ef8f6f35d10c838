package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// comparison is a set of variants that do the same work and take turns. Others are compared with the first one.
type comparison struct {
	title    string
	reset    func(ctx context.Context) error // before every run
	variants []variant
}

// variant is a way to do the work.
type variant struct {
	name string
	aim  float64 // lowest acceptable ratio to the baseline; 0 if there is none
	slow float64 // highest acceptable ratio of its p99 latency to that of the first variant; 0 if there is none
	run  func(ctx context.Context, m *meter) error

	baseline    int  // the index of the variant that differs only by the inbox
	warmsItself bool // each run has a warm-up, so it needs no round for that
}

// measure returns the samples of each variant, one per round. If there are several rounds, it runs another one before
// them to warm up. A single round only checks that the bench works.
func (c comparison) measure(ctx context.Context, m *meter, rounds int) ([][]sample, error) {
	samples := make([][]sample, len(c.variants))

	first := -1
	if rounds == 1 {
		first = 0
	}

	for round := first; round < rounds; round++ {
		for i := range c.variants {
			v := (i + round - first) % len(c.variants)
			if m.warming = round < 0; m.warming && c.variants[v].warmsItself {
				continue
			}

			if err := c.run(ctx, m, v); err != nil {
				return nil, err
			}

			if !m.warming {
				samples[v] = append(samples[v], m.sample)
			}
		}
	}

	return samples, nil
}

func (c comparison) run(ctx context.Context, m *meter, v int) error {
	if err := c.reset(ctx); err != nil {
		return fmt.Errorf("before %s: %w", c.variants[v].name, err)
	}

	if err := c.variants[v].run(ctx, m); err != nil {
		return fmt.Errorf("%s: %w", c.variants[v].name, err)
	}

	return nil
}

// spread summarises all rounds of a variant.
func spread(samples []sample, of func(s sample) float64) results.Spread {
	values := make([]float64, len(samples))
	for round, s := range samples {
		values[round] = of(s)
	}

	return results.SpreadOf(values)
}

// ratio compares a variant with another variant, round by round.
func ratio(samples [][]sample, v, baseline int, of func(s sample) float64) results.Spread {
	ratios := make([]float64, len(samples[v]))
	for round := range ratios {
		ratios[round] = of(samples[v][round]) / of(samples[baseline][round])
	}

	return results.SpreadOf(ratios)
}

// contestants summarises the measurements.
func (c comparison) contestants(samples [][]sample) (contestants []results.Contestant) {
	for v, variant := range c.variants {
		of := func(value func(s sample) float64) float64 { return spread(samples[v], value).Median }

		contestants = append(contestants, results.Contestant{
			Name:  variant.name,
			Rate:  spread(samples[v], func(s sample) float64 { return s.rate }),
			Ratio: ratio(samples, v, 0, func(s sample) float64 { return s.rate }),
			Aim:   variant.aim,
			CPU: results.CPU{
				Consumer: of(func(s sample) float64 { return s.cpu.Consumer }),
				Database: of(func(s sample) float64 { return s.cpu.Database }),
				Broker:   of(func(s sample) float64 { return s.cpu.Broker }),
				Idle:     of(func(s sample) float64 { return s.cpu.Idle }),
			},
			WAL:     of(func(s sample) float64 { return s.wal }),
			Calls:   of(func(s sample) float64 { return s.calls }),
			Latency: summarize(samples[v]),

			RoundTrips: of(func(s sample) float64 { return s.trips }),
		})

		for _, s := range samples[v] {
			contestants[v].Requests += s.requests
			contestants[v].FailedRequests += s.failedRequests
		}

		if variant.baseline > 0 {
			contestants[v].Baseline = c.variants[variant.baseline].name
			contestants[v].BaselineRatio = ratio(samples, v, variant.baseline, func(s sample) float64 { return s.rate })
		}
	}

	return contestants
}

func table(title string, contestants []results.Contestant) string {
	var b strings.Builder

	fmt.Fprintf(&b, "\n%s\n  %-26s %9s   %-22s %14s %8s %6s %4s %11s\n", title, "", "events/s", "of the first [min max]",
		"CPU%: consumer", "database", "broker", "idle", "WAL B/event")

	for _, c := range contestants {
		fmt.Fprintf(&b, "  %-26s %9.0f   %-22s %14.0f %8.0f %6.0f %4.0f %11.0f\n", c.Name,
			c.Rate.Median, c.Ratio, c.CPU.Consumer, c.CPU.Database, c.CPU.Broker, c.CPU.Idle, c.WAL)
	}

	for _, c := range contestants {
		if c.Calls > 1 {
			fmt.Fprintf(&b, "  %-26s %.3f handler calls per event\n", c.Name, c.Calls)
		}

		if c.Requests > 0 {
			fmt.Fprintf(&b, "  %-26s %d of %d web requests failed\n", c.Name, c.FailedRequests, c.Requests)
		}

		if c.RoundTrips > 0 {
			fmt.Fprintf(&b, "  %-26s %.1f round trips per event\n", c.Name, c.RoundTrips)
		}

		for _, l := range c.Latency {
			load := fmt.Sprintf("at %2.0f %% load", 100*l.Load)
			if c.Requests > 0 {
				load = "web requests"
			}

			fmt.Fprintf(&b, "  %-26s %s, %5.0f/s: latency p50 %6.1f ms, p99 %6.1f ms\n", c.Name, load, l.Rate, l.P50.Median, l.P99.Median)
		}
	}

	return b.String()
}

// aims says which variants have reached their aims.
func (c comparison) aims(samples [][]sample) string {
	var b strings.Builder

	say := func(what string, v int, found results.Spread, met bool, aim string) {
		verdict := "MISSED"
		if met {
			verdict = "met"
		}

		fmt.Fprintf(&b, "  %-66s %-20s aim %-7s %s\n",
			fmt.Sprintf("%s: %s%s / %s", c.title, what, c.variants[v].name, c.variants[c.variants[v].baseline].name), found, aim, verdict)
	}

	for v, variant := range c.variants {
		if variant.aim > 0 {
			r := ratio(samples, v, variant.baseline, func(s sample) float64 { return s.rate })
			say("", v, r, r.Median >= variant.aim, fmt.Sprint(">= ", variant.aim))
		}

		if variant.slow > 0 && len(samples[0][0].latency) > 0 && len(samples[v][0].latency) > 0 {
			r := ratio(samples, v, 0, func(s sample) float64 { return s.latency[0].p99 })
			say("p99 of ", v, r, r.Median <= variant.slow, fmt.Sprint("<= ", variant.slow))
		}
	}

	return b.String()
}

// repeat returns how many milliseconds the first of several calls takes, and their median.
func repeat(times int, call func() error) (first, median float64, err error) {
	took := make([]float64, times)

	for i := range took {
		start := time.Now()
		if err := call(); err != nil {
			return 0, 0, err
		}

		took[i] = float64(time.Since(start).Microseconds()) / 1000
	}

	first = took[0]
	slices.Sort(took)

	return first, took[times/2], nil
}
