package combinations_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The topics of the handler's messages.
const returnedTopic, sentTopic, forbiddenTopic = "returned", "sent", "forbidden"

// fault is how a publish fails.
type fault string

const (
	lostMessage      fault = "lost message"
	lostConfirmation fault = "lost confirmation" // the broker has the message
	refusal          fault = "message too large"
)

// publisher counts the copies of each event's messages.
type publisher struct{ service *service }

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		fault := p.service.takeFault(msg.UUID)
		if fault == refusal {
			return errors.New(string(refusal))
		}

		if fault != lostMessage {
			p.service.note(msg.UUID, func(o *observation) { o.countCopy(topic) })
		}

		if fault != "" {
			return errScripted
		}
	}

	return nil
}

func (publisher) Close() error { return nil }

// routerPublisher returns the publisher of the returned messages. AddHandler and Inbox.Publisher watch its results. Otherwise the inbox
// relies on the router's ack, which it cannot see on a copied message.
func (s *service) routerPublisher() message.Publisher {
	if s.entry == viaAddHandler || s.has(copiedMessage) {
		return publish.Watch(publisher{s})
	}

	return publisher{s}
}

func (o *observation) countCopy(topic string) {
	switch topic {
	case returnedTopic, "":
		o.Returned++
	case sentTopic:
		o.Sent++
	default:
		o.SentForbidden++
	}
}

func (s *service) setFault(id string, f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.faults[id] = f
}

func (s *service) takeFault(id string) fault {
	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.faults[id]
	delete(s.faults, id)

	return f
}

// deletePublished has the inbox delete its published outputs, and waits until none is left. No other process could then repeat them.
func (s *service) deletePublished(t *testing.T) {
	t.Helper()

	// A copy under a former identity stays for the retention if a subscriber has retried the publish.
	count := "SELECT count(*) FROM " + s.Table("inbox_outputs") + " AS o JOIN " + s.Table("inbox") +
		" AS l ON l.key = o.key WHERE l.consumer = '" + consumer + "' AND l.event_id LIKE 'e%'"

	require.Eventually(t, "all outputs are deleted", func() bool {
		closing, err := s.Inbox.Publisher("closing", publisher{s})
		require.OK(t, err)
		require.OK(t, closing.Close()) // which deletes at once

		return s.Int(t, count) == 0
	})
}

const poisonEffect = "poisoned "

// poisonHandler is the poison topic together with its handler.
type poisonHandler struct {
	publisher

	receiver *fixture.Service
}

func (s *service) newPoisonHandler(t *testing.T) poisonHandler {
	t.Helper()

	return poisonHandler{publisher{s}, fixture.New(t, s.DB, fixture.Consumer("failures"))}
}

func (h poisonHandler) Publish(_ string, messages ...*message.Message) error {
	id := messages[0].UUID
	defer h.service.note(id, func(o *observation) { o.PoisonCopies++ })

	return h.receiver.Handle(id, func(ctx context.Context) error { return h.receiver.Write(ctx, poisonEffect+id) })
}
