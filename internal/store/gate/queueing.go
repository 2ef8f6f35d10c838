package gate

import "time"

// queueing tracks for how long a line has had waiters. That wait is missing from the pool's own statistics.
type queueing struct {
	isOn         bool
	since, ended time.Time
	wasReported  bool
}

// maxQueueingGap is how long a line may be empty without ending its queueing. If many transactions end together, the
// line is empty until the broker has delivered the next messages.
const maxQueueingGap = 250 * time.Millisecond

func (q *queueing) begin() {
	if !q.isOn && time.Since(q.ended) > maxQueueingGap {
		q.since = time.Now()
	}

	q.isOn = true
}

func (q *queueing) end() {
	if q.isOn {
		q.ended = time.Now()
	}

	q.isOn = false
}

// takeReport returns true once, when the queueing has lasted for limit.
func (q *queueing) takeReport(limit time.Duration) bool {
	if q.wasReported || !q.isOn || time.Since(q.since) < limit {
		return false
	}

	q.wasReported = true

	return true
}
