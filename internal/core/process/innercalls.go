package process

import (
	"errors"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// InnerCalls records the calls that pass an inbox.RecordErrors inside a member's transaction. It is safe for concurrent
// use.
//
// RecordErrors turns ErrSkip into a success, so the inbox's middleware learns of the skip only from this record. The
// skipped call may be only one step or one part of the work. So the transaction is rolled back only if no other call
// has succeeded, and no other code has used the transaction. Two uses go unnoticed, and are lost in that rollback:
// another goroutine's write during the skipped call, and a later write on a transaction that the skipped call has
// looked up.
type InnerCalls struct {
	skips     atomic.Int32
	succeeded atomic.Bool
	txUsed    atomic.Bool // set by UseMemberAt; a skipped call takes its own uses back
}

// Call calls h, records the result, and turns ErrSkip into a success. isOriginal says whether msg is the message for
// which the transaction was begun. Any other message may be only a part of it, so its skip is not recorded.
func (c *InnerCalls) Call(h message.HandlerFunc, msg *message.Message, isOriginal bool) ([]*message.Message, error) {
	txUsedBefore := c.txUsed.Load()

	// h may contain a second RecordErrors. A skip that it accepts arrives here as a nil error, but is no success.
	skipsBefore := c.skips.Load()
	outputs, err := h(msg)
	skippedInside := c.skips.Load() > skipsBefore

	if errors.Is(identity.Usable(err), ErrSkip) {
		if isOriginal {
			c.skips.Add(1)
			c.txUsed.Store(txUsedBefore)
		}

		return nil, nil
	}

	if err == nil && !skippedInside {
		c.succeeded.Store(true)
	}

	return outputs, err
}

// HaveOnlySkipped reports whether a call has skipped the original message, and a rollback would lose no other work.
func (c *InnerCalls) HaveOnlySkipped() bool {
	return c.skips.Load() > 0 && !c.succeeded.Load() && !c.txUsed.Load()
}
