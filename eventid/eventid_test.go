package eventid_test

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestHeader(t *testing.T) {
	t.Parallel()

	for _, metadata := range []message.Metadata{
		{"eventId": "e1"},
		{"Event-Id": "e1"},
		{"EVENT_ID": "e1", "eventId": "other"},
		{"EVENT_ID": "other", "event_id": "e1"},
		{"event_id": "null", "eventId": "e1"},
	} {
		if got := eventid.Header("event_id")(&message.Message{Metadata: metadata}); got != "e1" {
			t.Errorf("%v: got %q", metadata, got)
		}
	}
}

func TestJSON(t *testing.T) {
	t.Parallel()

	const start = `{"meta":{"id":"e1"},"x":`

	for _, test := range []struct{ body, want string }{
		{start + `1}`, "e1"},
		{"\ufeff" + start + `1}`, "e1"},
		{`{"meta":{"id": 123456789012345678901234567890 }}`, "123456789012345678901234567890"},
		{`{"meta":{"ID":"e1"}}`, ""},
		{`{"meta":{"id":null}}`, ""},
		{`{"meta":{"id":true}}`, ""},
		{`{"meta":{"id":{}}}`, ""},
		{`{"meta":{"id":"\ud800"}}`, ""},
		{start, ""},
		{start + `"` + strings.Repeat("x", 4<<20) + `"}`, "e1"},
		{start + strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000) + `}`, ""},
	} {
		if got := eventid.JSON("meta", "id")(message.NewMessage("", []byte(test.body))); got != test.want {
			t.Errorf("%.60s: got %q, want %q", test.body, got, test.want)
		}
	}
}

func TestKnownIgnoresAmbiguousIds(t *testing.T) {
	t.Parallel()

	for _, msg := range []*message.Message{
		{Metadata: message.Metadata{"id": "1", "message_id": "2", "webhook_id": "3"}},
		{Payload: []byte(`{"id":"1","source":"web","type":"order"}`)},
		{Payload: []byte(`{"id":"evt_1","object":"concert"}`)},
		{Payload: []byte(`{"messageId":"1","messageType":"chat","message":"hello"}`)},
		{Payload: []byte(`{"cause":{"specversion":"1.0","id":"1","source":"/shop"}}`)},
	} {
		if got := eventid.Known(msg); got != "" {
			t.Errorf("%v %s: got %q", msg.Metadata, msg.Payload, got)
		}
	}
}

func FuzzExtractors(f *testing.F) {
	f.Add("Ce-Id", "a%20b", []byte(`{"specversion":"1.0","id":"e1","source":"/shop"}`))
	f.Add("x", "é\"", []byte(`{"Type":"Notification","TopicArn":"t","MessageId":"m","Message":"{}"}`))
	f.Fuzz(func(t *testing.T, name, value string, body []byte) {
		msg := &message.Message{Metadata: message.Metadata{name: value, strings.ToUpper(name): "other"}, Payload: body}

		for _, extract := range []func(*message.Message) string{eventid.Known, eventid.Header(name), eventid.JSON(name, "id")} {
			if id := extract(msg); id != extract(msg) || id != "" && identity.IsPlaceholder(id) {
				t.Errorf("%q is unstable or a placeholder", id)
			}
		}

		want := value
		if identity.IsPlaceholder(value) || strings.ContainsRune(value, utf8.RuneError) {
			want = ""
		}

		event, err := json.Marshal(map[string]string{"specversion": "1.0", "id": "e1", "source": value})
		if got := eventid.KnownSource(message.NewMessage("", event)); err != nil || got != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}
