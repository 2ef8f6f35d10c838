package console

import (
	"time"

	"github.com/watermill-inbox/inbox"
)

// activity is the last hour of a consumer.
type activity struct {
	outcomes

	// Recorded counts the events in the table of records, handled or not. It is set only if heartbeats have counted no
	// outcomes. The consumer's processes may then write no heartbeats, so that only the records show their work.
	Recorded  int64
	Estimated bool // Recorded and Rate are extrapolated

	Rate       float64 // handled or recorded events per minute, lately
	Throughput *chart  // nil without events
	Backlog    *chart  // nil without a backlog
}

// newActivity builds the totals and charts from the heartbeats' minutes, or from the rate of new records if the
// heartbeats have counted nothing. Either argument may be zero.
func newActivity(minutes []inbox.ActivityMinute, ledger inbox.Rate) activity {
	var (
		a        = activity{outcomes: outcomesOf(minutes)}
		measured []bool

		handled    = series{Name: "handled", Class: "handled"}
		duplicates = series{Name: "skipped as duplicates", Class: "duplicates"}
		failed     = series{Name: "failed", Class: "failed"}
		backlog    = series{Name: "unprocessed", Class: "backlog"}
		recorded   = series{Name: "recorded, outcome unknown", Class: "recorded", Values: ledger.Minutes}
	)

	for _, m := range minutes {
		handled.Values = append(handled.Values, m.Succeeded)
		duplicates.Values = append(duplicates.Values, m.Duplicates)
		failed.Values = append(failed.Values, m.Failed)
		backlog.Values = append(backlog.Values, m.Backlog)
		measured = append(measured, m.HasBacklog)
	}

	if !a.IsZero() {
		a.Throughput = newBarChart(handled, duplicates, failed)
		a.Rate = recentRate(handled.Values, time.Since(minutes[len(minutes)-1].Start))
	} else if recorded.Total() > 0 {
		a.Throughput = newBarChart(recorded)
		a.Recorded = recorded.Total()
		a.Estimated = ledger.Estimated
		a.Rate = recentRate(recorded.Values, time.Minute)
	}

	if backlog.Total() > 0 {
		a.Backlog = newLineChart(backlog, measured)
	}

	return a
}

// rateMinutes is how many complete minutes a consumer's rate covers, besides the minute in progress.
const rateMinutes = 5

// recentRate returns the mean per minute over the last rateMinutes complete minutes and the current minute. elapsed is
// how much of the current minute has passed; it is clamped, because the local clock may differ from the database's.
func recentRate(values []int64, elapsed time.Duration) float64 {
	recent := series{Values: values[len(values)-rateMinutes-1:]}

	return float64(recent.Total()) / (rateMinutes + min(max(elapsed.Minutes(), 0), 1))
}

// outcomes are the results of attempts in the last hour.
type outcomes struct{ Handled, Duplicates, Failed int64 }

func outcomesOf(minutes []inbox.ActivityMinute) (sum outcomes) {
	for _, m := range minutes {
		sum.add(outcomes{m.Succeeded, m.Duplicates, m.Failed})
	}

	return sum
}

func (o *outcomes) add(other outcomes) {
	o.Handled += other.Handled
	o.Duplicates += other.Duplicates
	o.Failed += other.Failed
}

// IsZero reports whether heartbeats have counted nothing.
func (o outcomes) IsZero() bool { return o == outcomes{} }
