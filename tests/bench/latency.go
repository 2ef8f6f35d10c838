package main

import (
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// loads are the partial loads at which latency is measured, as shares of the unbatched inbox's highest rate.
var loads = [...]float64{0.2, 0.8}

// latency is the latency in milliseconds of events that come at this rate.
type latency struct{ load, rate, p50, p99 float64 }

// latencyAt delivers events at a fixed rate, even if earlier ones are not completed. It measures from when an event
// was due. If events were held back during a stall, and measured from when they were delivered, most of
// the stall's cost would be missing. This mistake is called coordinated omission; Gil Tene explains it at the end of
// https://github.com/giltene/wrk2#readme.
func latencyAt(load, rate float64, duration time.Duration, do func() error) (latency, error) {
	var (
		group errgroup.Group
		took  = make([]float64, max(1, int(rate*duration.Seconds())))
		start = time.Now()
	)

	for n := range took {
		due := start.Add(time.Duration(float64(n) / rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		group.Go(func() error {
			err := do()
			took[n] = float64(time.Since(due).Microseconds()) / 1000

			return err
		})
	}

	err := group.Wait()

	slices.Sort(took)

	return latency{load, rate, took[len(took)/2], took[len(took)*99/100]}, err
}

// summarize returns the medians of all rounds.
func summarize(samples []sample) (summary []results.Latency) {
	if len(samples) == 0 {
		return nil
	}

	for i, l := range samples[0].latency {
		of := func(value func(l latency) float64) results.Spread {
			return spread(samples, func(s sample) float64 { return value(s.latency[i]) })
		}

		summary = append(summary, results.Latency{
			Load: l.load,
			Rate: of(func(l latency) float64 { return l.rate }).Median,
			P50:  of(func(l latency) float64 { return l.p50 }),
			P99:  of(func(l latency) float64 { return l.p99 }),
		})
	}

	return summary
}
