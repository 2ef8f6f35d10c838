package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

// publishNotice handles an event whose message goes to a broker, and records the result. If isDown, publishing fails.
func (s *site) publishNotice(t *testing.T, id string, isDown bool) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	if isDown {
		requireOK(t, broker.Close())
	}

	events, err := s.Publisher("events", broker)
	requireOK(t, err)

	_, err = s.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, events.Publish("<paid>", message.NewMessageWithContext(msg.Context(), "notice", nil))
	})(message.NewMessage(id, nil))
	if isDown != (err != nil) {
		t.Fatalf("publishing: %v", err)
	}

	requireOK(t, events.Close())
}

func (s *site) requireTexts(t *testing.T, path string, texts ...string) {
	t.Helper()

	page := s.page(t, path)
	for _, text := range texts {
		if !strings.Contains(page, text) {
			t.Errorf("no %q in /%s:\n%s", text, path, page)
		}
	}
}

func TestUnpublishedMessagesAreShownAndDiscarded(t *testing.T) {
	t.Parallel()

	const why = "Pub/Sub closed"

	s := open(t)
	s.publishNotice(t, "e1", true)

	key := inbox.KeyOf(inbox.Event{Consumer: "loyalty", Source: "orders", ID: "e1"}).String()

	s.requireTexts(t, "", `<a href="unpublished?consumer=loyalty">1 event with unpublished messages</a>`, why)
	s.requireTexts(t, "consumer?name=loyalty", `<a href="unpublished?consumer=loyalty">1 event with unpublished messages</a>`, why)
	s.requireTexts(t, "unpublished?consumer=loyalty", `href="event?id=`+key, why)
	s.requireTexts(t, "unpublished?consumer=mailer", "No messages wait")
	s.requireTexts(t, "event?id=e1", "wait to be published", why, "<code>notice</code> to topic &lt;paid&gt; of publisher events")

	if strings.Contains(s.page(t, "event?id=e1"), `action="discard"`) {
		t.Error("a reader has the button")
	}

	if status, _, _ := s.request(t, http.MethodPost, "discard", url.Values{"key": {key}}, nil); status != http.StatusForbidden {
		t.Errorf("a reader's form has the status %d", status)
	}

	if status, _, _ := s.request(t, http.MethodPost, "discard", url.Values{"keys": {key}}, mayChange.Clone()); status != http.StatusConflict {
		t.Errorf("a form without the event's state has the status %d", status)
	}

	if page := s.click(t, "event?id=e1", "discard"); !strings.Contains(page, "1 event discarded") {
		t.Errorf("nothing was discarded:\n%s", page)
	}

	s.requireTexts(t, "event?id=e1", "handled, but its outputs were not published", why)
	s.requireTexts(t, "unpublished", "No messages wait")
}

func TestAPublishedEventHasNoSavedOutputs(t *testing.T) {
	t.Parallel()

	s := open(t)
	s.publishNotice(t, "e1", false)
	s.requireTexts(t, "event?id=e1", "published messages are not kept")

	if _, page, _ := s.request(t, http.MethodGet, "event?id=e1", nil, mayChange.Clone()); strings.Contains(page, `action="discard"`) {
		t.Errorf("the page offers to discard:\n%s", page)
	}
}
