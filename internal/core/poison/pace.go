package poison

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/core/publish"
)

// A broker may redeliver a nacked message at once, and each delivery costs a transaction. So the deliveries of a message
// that keeps failing are spaced out. The wait precedes the call, because a handler's own nack cannot be held back.
//
// Good messages come first: the time since the message's previous call counts, so the waits of many failing messages do
// not add up, and any success of the handler ends the spacing.

const (
	// paceStep is how much each failure after the first adds to the time between a message's calls, up to nackPause.
	paceStep = 5 * time.Millisecond
	// nackPause is the longest spacing.
	nackPause = 250 * time.Millisecond
)

// deliverAtPace calls deliver, and counts an error, a panic or a nack as a failure of the message.
func (f *filter) deliverAtPace(msg *message.Message) ([]*message.Message, error) {
	uuid, payload := msg.UUID, msg.Payload // a middleware may replace them

	if !f.failures.IsEmpty() {
		f.awaitPace(msg.Context(), keyOfParts(uuid, payload, ""))
	}

	began, hasFailed := time.Now(), true

	defer func() {
		if hasFailed {
			f.failures.AddAt(keyOfParts(uuid, payload, ""), began)
		} else {
			f.failures.Clear()
		}
	}()

	outputs, err := f.deliver(msg)
	hasFailed = err != nil || msgstate.IsNacked(msg)

	return outputs, err
}

func (f *filter) awaitPace(ctx context.Context, key messageKey) {
	repeats := f.failures.Count(key) - 1
	if repeats <= 0 {
		return
	}

	wait := min(time.Duration(repeats)*paceStep, nackPause) - f.failures.Age(key)
	if deadline, ok := ctx.Deadline(); ok { // a short Timeout in front must leave the handler its time
		wait = min(wait, time.Until(deadline)/10)
	}

	timing.Sleep(ctx, wait)
}

// pauseBeforeNack waits for the longest spacing at once after a failure that every message would meet: a publisher that
// is closed although the process keeps running, or an error of the inbox that no poison queue takes. Spacing out each
// message alone would not slow down a backlog of such messages.
func (f *filter) pauseBeforeNack(d *Watched, err error) {
	if d.needsNackForClosedPublisher(err) || (f.queue == nil && d.hasFailedInInbox()) {
		timing.Sleep(d, nackPause)
	}
}

// needsNackForClosedPublisher reports whether a live, unanswered delivery has failed because a publisher is closed.
func (d *Watched) needsNackForClosedPublisher(err error) bool {
	isUnanswered := d.Err() == nil && !msgstate.IsNacked(d.msg)

	return isUnanswered && errors.Is(err, publish.ErrClosed) && CanNack(d, d.msg)
}
