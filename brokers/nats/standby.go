package nats

import (
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// standbyInterval is how often a standby instance looks up its consumer. It is the usual pause of a handover.
	standbyInterval = 500 * time.Millisecond
	// settleTime is how long the effects of a handover may take to show in the server's reports.
	settleTime = 2 * time.Second
)

// occupancy is what a standby instance knows about the consumer's subscribers. term.go explains active and standby
// instances.
type occupancy int

const (
	occupied  occupancy = iota // the consumer has a subscriber that is not known to be silent
	vacant                     // the consumer has no subscriber
	abandoned                  // it has been vacant for settleTime, so no other instance is about to move it
	silent                     // the active instance is subscribed, but does not answer
)

// standby infers the state of the active instance from successive reports of the server. The zero value has seen no
// report.
type standby struct {
	last   *nats.ConsumerInfo
	lastAt time.Time
	since  time.Time // the time of the first report with the same holder and subscription state as last
}

// observe records a report that arrived at the given time, and returns the occupancy that the reports show.
func (s *standby) observe(info *nats.ConsumerInfo, now time.Time) occupancy {
	before := *s
	current := holderOf(info)
	s.last = info
	s.lastAt = now

	// After a break in the reports, redeliveries may be due to an outage of the server.
	afterBreak := before.last == nil || now.Sub(before.lastAt) > requestTimeout
	if afterBreak || holderOf(before.last) != current || before.last.PushBound != info.PushBound {
		s.since = now
	}

	settled := s.since.Add(settleTime)

	switch {
	case !info.PushBound && now.After(settled):
		return abandoned
	case !info.PushBound:
		return vacant
	case current.signature != "":
		// The active instance has not moved the consumer, so the former instance's messages come again only after
		// AckWait. Those redeliveries are no sign of neglect.
		settled = settled.Add(info.Config.AckWait)
	case !strings.HasSuffix(current.subject, termSuffix):
		// The subscriber is not an exclusive preset, so its ordinary nacks cause redeliveries too.
		return occupied
	}

	if before.lastAt.After(settled) && isNeglected(before.last, info) {
		return silent
	}

	return occupied
}

// isNeglected reports whether the server has redelivered messages between two reports, while its ack floor stood still.
// A healthy active instance prevents that: it retries messages itself, and reports them as in progress.
func isNeglected(before, after *nats.ConsumerInfo) bool {
	redelivered := after.NumRedelivered > before.NumRedelivered ||
		(after.Delivered.Stream == before.Delivered.Stream && after.Delivered.Consumer > before.Delivered.Consumer)

	return redelivered && after.NumAckPending > 0 && after.AckFloor.Stream == before.AckFloor.Stream
}
