package nats

import (
	"errors"

	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// frontier finds out whether a subscription has missed a new message. The server numbers its deliveries, but a gap in
// these numbers is no proof: a change of the consumer's leader also leaves a gap, and often loses only redeliveries of
// handled messages. So the stream sequences must have a gap too.
//
// For example, if a delivery number is skipped after the message 20, and the next new message is 21, nothing was
// missed. If the next new message is 23, it counts as overtaking.
type frontier struct {
	sub    *nats.Subscription
	newest uint64 // the highest stream sequence that sub has received
	hadGap bool   // a delivery number has been skipped since newest arrived
}

// advance records a delivery, and reports whether it overtakes a message that was delivered elsewhere.
func (f *frontier) advance(sub *nats.Subscription, sequence uint64, afterGap bool) (overtakes bool) {
	if sub != f.sub { // its stream may be new, and count from 1
		*f = frontier{sub: sub}
	}

	f.hadGap = f.hadGap || afterGap

	if sequence > f.newest {
		overtakes = f.hadGap && sequence > f.newest+1
		f.newest = sequence
		f.hadGap = false
	}

	return overtakes
}

// warnOfOvertaking logs once per subscription, and only with WithOrderingKey. WithPrefetch(1) also keeps the order, but
// its user may only want to limit the load.
func (c *consumer) warnOfOvertaking() {
	if c.hasUserKey && !c.warnedOfOvertaking.Swap(true) {
		bridge.LogError(c.logger, "nats-missed-deliveries",
			errors.New("another member of the queue group received them, or a failing node lost them"), c.fields)
	}
}
