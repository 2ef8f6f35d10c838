package identities_test

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/cloudevents/sdk-go/v2/event"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const cloudEvent = `{"specversion":"1.0","id":"e1","source":"/shop","type":"paid"}`

func TestKnownProducersRepublishedEventsHaveOneEffect(t *testing.T) {
	t.Parallel()

	const guid = "6f9619ff-8b86-4011-b42d-00c04fc964ff"

	formats := map[string][]string{ // by id: the body, then headers
		"e1":          {cloudEvent},
		"a b":         {"", "ce-id", "a%20b"},
		"a%20b":       {"", "ce_id", "a%20b"},
		"header":      {"", "EVENT_ID", "header"},
		"exact":       {"", "eventId", "x", "ce_id", "y", "event_id", "exact"},
		guid:          {"", "MessageId", strings.ToUpper(guid)},
		"masstransit": {`{"messageId":"masstransit","messageType":["urn:message:Shop:Paid"],"message":{}}`},
		"nservicebus": {"", "NServiceBus.MessageId", "nservicebus"},
		"rebus":       {"", "rbs2-msg-id", "rebus"},
		"cap":         {"", "cap-msg-id", "cap"},
		"axon":        {"", "axon-message-id", "axon"},
		"celery":      {"", "id", "celery", "task", "shop.charge"},
		"sns":         {`{"Type":"Notification","MessageId":"sns","TopicArn":"arn","Message":"paid"}`, "MessageId", "sqs"},
		"inner":       {`{"Type":"Notification","MessageId":"m","TopicArn":"arn","Message":"{\"specversion\":\"1.0\",\"id\":\"inner\",\"source\":\"s\"}"}`},
		"eventbridge": {`{"version":"0","id":"eventbridge","detail-type":"paid","source":"shop","detail":{}}`},
	}
	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), fixture.Consumer("billing"), inbox.WithKnownProducers())

	for _, format := range formats {
		s.deliver(t, newMessage("first", format[0], format[1:]...))
		s.deliver(t, newMessage("second", format[0], format[1:]...))
	}

	s.deliver(t, newMessage("transport", `{"id":"order-1"}`))
	s.RequireOnce(t, append(slices.Collect(maps.Keys(formats)), "transport")...)
}

func TestDefaultsUseACloudEventOnlyWithoutAnotherId(t *testing.T) {
	t.Parallel()

	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), fixture.Consumer("billing"))
	s.deliver(t, newMessage("", cloudEvent))
	s.deliver(t, newMessage("", cloudEvent))
	s.deliver(t, newMessage("", strings.Replace(cloudEvent, "/shop", "/bank", 1), "effect", "other source"))
	s.deliver(t, newMessage("same", "", "MessageId", "same"))
	require.Equal(t, "warnings", len(s.Log.Errors()), 0)

	s.deliver(t, newMessage("u1", cloudEvent))
	s.deliver(t, newMessage("u2", cloudEvent))
	s.RequireOnce(t, "e1", "other source", "same", "u1", "u2")
	s.awaitWarning(t, "CloudEvents", "WithKnownProducers")

	s = newService(t, s.DB, fixture.Consumer("billing"), inbox.WithEventID(eventid.Header("kafka_coordinates")))
	s.deliver(t, newMessage("", "", "kafka_coordinates", "orders/0/1", "MessageId", "m1"))
	s.awaitWarning(t, "MassTransit")
}

func TestErrNoEventIDNamesOnlyAKnownProducer(t *testing.T) {
	t.Parallel()

	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), fixture.Consumer("billing"))

	for msg, isKnown := range map[*message.Message]bool{
		newMessage("", "", "rbs2-msg-id", "secret"): true,
		newMessage("", "", "id", "secret"):          false,
		newMessage("", `{"message_id":"secret"}`):   false,
	} {
		_, err := s.handle(msg)
		require.ErrorIs(t, err, inbox.ErrNoEventID)
		require.Equal(t, "suggests an option", strings.Contains(err.Error(), "With"), isKnown)
		require.Equal(t, "has the value", strings.Contains(err.Error(), "secret"), false)
	}
}

func TestWebhooksAndTheCloudEventsSDKThroughHTTP(t *testing.T) {
	t.Parallel()

	// The CloudEvent has another payload in each of its two modes.
	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), inbox.WithKnownProducers(), inbox.WithoutCollisionDeadLetters("/shop"))
	mux := s.serve(t, "/hooks", unmarshalWebhook)

	request := func(body string, headers ...string) *http.Request {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/hooks", strings.NewReader(body))
		for header := range slices.Chunk(headers, 2) {
			r.Header.Set(header[0], header[1])
		}

		return r
	}

	e := event.New()
	e.SetID("e1")
	e.SetSource("/shop")
	e.SetType("paid")

	for _, mode := range []context.Context{binding.WithForceBinary(t.Context()), binding.WithForceStructured(t.Context())} {
		fromSDK := request("")
		require.OK(t, cehttp.WriteRequest(mode, binding.ToMessage(&e), fromSDK))

		for _, r := range []*http.Request{
			fromSDK,
			request(`{}`, "webhook-id", "msg_1", "webhook-timestamp", "1700000000"),
			request(`{}`, "X-GitHub-Delivery", "github"),
			request(`{"id":"evt_1","object":"event","type":"charge.succeeded"}`),
		} {
			response := httptest.NewRecorder()
			mux.ServeHTTP(response, r)
			require.Equal(t, "status", response.Code, http.StatusOK)
		}
	}

	s.AwaitOnce(t, "e1", "msg_1", "github", "evt_1")
}

func unmarshalWebhook(_ string, r *http.Request) (*message.Message, error) {
	body, err := io.ReadAll(r.Body)

	msg := message.NewMessage("", body)
	for name := range r.Header {
		msg.Metadata.Set(name, r.Header.Get(name))
	}

	return msg, err
}
