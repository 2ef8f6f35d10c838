package metrics_test

import (
	"regexp"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/metrics"
)

func TestUnpublishedEventsAreCountedByLabel(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithMaxConsumers(1))

	closed := gochannel.NewGoChannel(gochannel.Config{}, nil)
	requireOK(t, closed.Close())

	publisher, err := s.Publisher("events", closed)
	requireOK(t, err)

	for _, consumer := range []string{"billing", "mailer", "audit"} {
		msg := message.NewMessage("e1", nil)
		msg.Metadata.Set("consumer", consumer)

		_, err := s.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
		})(msg)
		if err == nil {
			t.Fatal("the message was published")
		}
	}

	requireOK(t, publisher.Close()) // records the failures

	_, err = s.db.ExecContext(t.Context(), `UPDATE inbox_waiting SET waits_since = waits_since - 10000000`)
	requireOK(t, err)

	s.has(t, `
		inbox_unpublished_events{consumer="billing",inbox="inbox"} 1
		inbox_unpublished_events{consumer="other",inbox="inbox"} 2`)

	oldest := regexp.MustCompile(`inbox_oldest_unpublished_seconds{consumer="other",inbox="inbox"} 10\d\d\d\b`)
	if all := gathered(t, s.registry); !oldest.MatchString(all) {
		t.Errorf("no age of 10,000 s in\n%s", all)
	}
}
