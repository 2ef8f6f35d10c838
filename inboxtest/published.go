package inboxtest

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// observePublishers makes the Env see the messages of every publisher that the test creates with Inbox.Publisher. The
// bridge reaches an inbox's publishers only through one of them, so the Env creates a publisher of its own.
func (e *Env) observePublishers() (err error) {
	e.publisher, err = e.Inbox.Publisher("inboxtest.Env", &sink{})
	if err != nil {
		return err
	}

	bridge.ObservePublishers(e.publisher, func(msg *message.Message, kept bool) {
		switch tr, ok := msg.Context().Value(trailKey{}).(*trail); {
		case !ok: // the message's context does not come from a delivery
			e.faults.notePublishWithoutContext()
		case kept: // the inbox has kept the message until the commit, instead of publishing it at once
			tr.history.add(msg)
		}
	})

	return nil
}

// deletePublished makes the inbox delete its published messages now, as it does whenever a publisher is closed. The
// inbox's timer would otherwise write later, and compete with the test's statements and its cleanup.
func (e *Env) deletePublished() {
	_ = e.publisher.Close() // a sink closes without an error
}
