package inboxtest

import (
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// observePublishers makes the Env see the messages of every publisher that the test creates with Inbox.Publisher.
func (e *Env) observePublishers() error {
	own, err := e.Inbox.Publisher("inboxtest.Env", discard{})
	if err != nil {
		return err
	}

	bridge.ObservePublishers(own, func(msg *message.Message, kept bool) {
		switch list, ok := msg.Context().Value(keptKey{}).(*keptList); {
		case !ok:
			e.faults.notePublishWithoutContext()
		case kept:
			list.add(msg)
		}
	})

	return nil
}

type keptKey struct{}

// keptList has the messages that Inbox.Publisher has published after the commit, in one delivery.
type keptList struct {
	mu       sync.Mutex
	messages []*message.Message
}

func (l *keptList) add(msg *message.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.messages = append(l.messages, msg)
}

func (l *keptList) all() []*message.Message {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.Clone(l.messages)
}

func (f *faults) notePublishWithoutContext() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.plan.needsContext && f.working != nil {
		f.run.publishedWithoutContext = true
	}
}

// checkKept requires that receivers can recognise the repetitions of the messages that a delivery has published.
func (r *requirement) checkKept(kept []*message.Message) {
	r.t.Helper()

	if i := slices.Index(uuidsOf(kept), ""); i >= 0 {
		r.t.Fatalf("inboxtest: published message %d of %d has no UUID: its receivers cannot tell its redelivery from another "+
			"message. Use message.NewMessage(watermill.NewULID(), ...).", i+1, len(kept))
	}
}
