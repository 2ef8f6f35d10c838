package inboxtest

import (
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// observePublishers makes the Env see the messages of every publisher that the test creates with Inbox.Publisher.
func (e *Env) observePublishers() (err error) {
	e.publisher, err = e.Inbox.Publisher("inboxtest.Env", &sink{})
	if err != nil {
		return err
	}

	bridge.ObservePublishers(e.publisher, func(msg *message.Message, kept bool) {
		switch tr, ok := msg.Context().Value(trailKey{}).(*trail); {
		case !ok:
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

func (f *faults) notePublishWithoutContext() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.plan.needsContext && f.working != nil {
		f.run.publishedWithoutContext = true
	}
}

// checkUUIDs requires that receivers can recognise the repetitions of an event's messages.
func (r *requirement) checkUUIDs(published []*message.Message) {
	r.t.Helper()

	if i := slices.Index(uuidsOf(published), ""); i >= 0 {
		r.t.Fatalf("inboxtest: published message %d of %d has no UUID: "+
			"its receivers cannot tell its redelivery from another message. "+
			"Use message.NewMessage(watermill.NewULID(), ...).", i+1, len(published))
	}
}
