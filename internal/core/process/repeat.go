package process

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// runUserCode calls the handler. If the session has met a failure that needs a new transaction, such as a deadlock,
// that failure is the result. The handler would not have met it on a pool, so its reaction does not count: its error,
// ErrSkip, a verdict such as inbox.Reject, or a panic. Any other panic continues.
func (m *Member) runUserCode(ctx context.Context) (outputs []*message.Message, err error) {
	defer func() {
		session := m.transaction.Session
		if session.Explain(nil) == nil {
			return
		}

		if value := recover(); value != nil {
			err = call.HandlerPanic(value)
		}

		m.Call.NoteVerdict(attempt.Verdict{}, nil) // discards the handler's verdict

		err = session.Explain(err)
	}()

	outputs, err = m.Call.Run(ctx, m)

	return outputs, identity.Usable(err)
}
