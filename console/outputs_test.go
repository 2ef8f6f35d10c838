package console_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

func TestAnEventShowsWhereItsKeptMessagesGo(t *testing.T) {
	t.Parallel()

	s := open(t)

	events, err := s.Publisher("events", gochannel.NewGoChannel(gochannel.Config{}, nil))
	requireOK(t, err)

	_, err = s.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, events.Publish("<paid>", message.NewMessageWithContext(msg.Context(), "notice", nil))
	})(message.NewMessage("e1", nil))
	requireOK(t, err)

	if page := s.page(t, "event?id=e1"); !strings.Contains(page, "<code>notice</code> to topic &lt;paid&gt; of publisher events") {
		t.Errorf("the page does not name the destination:\n%s", page)
	}
}
