package process

import (
	"sync"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// A Subscribe loop usually answers a message after its middlewares, such as Retry and PoisonQueue, so the inbox must not
// nack a failure before them. But a loop may also leave every answer to its handler, whose ack does not count after a
// failure. That loop would hang, so the inbox nacks such a message if nothing else answers it for a while.

// lateNacks has a [lateNack] by message, between two calls for that message.
var lateNacks sync.Map

type lateNack struct {
	timer *time.Timer
	since time.Time // of the first call in which the handler has acked its failure
}

// nackLater is called at the end of each call. A Retry's next pause can be about as long as all its earlier pauses, so
// the patience grows with them.
func (c *Call) nackLater() {
	if c.unansweredSince.IsZero() {
		return
	}

	msg := c.Message
	patience := c.DB.Timing.Grace + 2*c.began.Sub(c.unansweredSince)

	lateNacks.Store(msg, lateNack{since: c.unansweredSince, timer: time.AfterFunc(patience, func() {
		lateNacks.Delete(msg)

		if !msgstate.IsNacked(msg) && msg.Nack() {
			rememberNack(msg)
		}
	})})
}

// cancelLateNack is called at the beginning of each call, because a Retry may be repeating the message.
func (c *Call) cancelLateNack() {
	if found, ok := lateNacks.LoadAndDelete(c.Message); ok {
		late := found.(lateNack)
		late.timer.Stop()
		c.unansweredSince = late.since
	}
}
