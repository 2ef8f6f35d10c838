// Package producer finds event ids in the headers and JSON envelopes of well-known producers.
//
// The formats and their order decide the keys of events. A format that is added later changes the key of messages that
// now fall back to a transport id, so it needs an option of its own.
package producer

import (
	"bytes"
	"net/url"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Match is what a producer says about an event. ID is "" if no format matches.
type Match struct {
	Format           string // the format's name for display; never text from the message
	ID, Source, Type string
	Err              error // [ErrTooDeep] or nil
}

// Find returns the normalised id of the first format that a message matches. The order is:
//
//  1. the header event_id, in exactly this spelling
//  2. the headers of CloudEvents
//  3. the headers in headerFormats
//  4. a JSON envelope in the body
//  5. the header MessageId
func Find(metadata map[string]string, body []byte) Match {
	headers := foldHeaders(metadata)

	// The exact spelling event_id comes first, as it does without this package. So it replaces other spellings, such as
	// EventId, and findInHeaders recognises it by its name.
	if id := metadata["event_id"]; !identity.IsPlaceholder(id) {
		headers["eventid"] = header{"event_id", id}
	}

	m := findInHeaders(headers)
	if m.ID == "" {
		m = findInBody(body)
	}

	if m.Err != nil {
		return m
	}

	// Bridges between brokers also use the header MessageId for the transport's id, so an id in the body has
	// precedence.
	if h := headers["messageid"]; m.ID == "" && strings.EqualFold(h.name, "MessageId") {
		m = Match{Format: "MassTransit", ID: h.value}
	}

	m.ID = NormalizeID(m.ID)
	if identity.IsPlaceholder(m.ID) {
		return Match{}
	}

	return m
}

// headerFormats lists the headers that carry ids, spelled as [FoldName] returns them. A generic header counts only if
// its companion header is present too: Spring, for example, sends a new "id" each time.
var headerFormats = []struct{ format, id, companion string }{
	{format: "an event id header", id: "eventid"},
	{format: "NServiceBus", id: "nservicebusmessageid"},
	{format: "Rebus", id: "rbs2msgid"},
	{format: "CAP", id: "capmsgid"},
	{format: "Axon", id: "axonmessageid"},
	{format: "Celery", id: "id", companion: "task"},
	{format: "Standard Webhooks", id: "webhookid", companion: "webhooktimestamp"},
	{format: "GitHub", id: "xgithubdelivery"},
}

// findInHeaders tries the first three formats of [Find]. headers is indexed by folded names; see [FoldName].
func findInHeaders(headers map[string]header) Match {
	m := Match{
		Format: "CloudEvents", ID: cloudEventsHeader(headers, "id"),
		Source: cloudEventsHeader(headers, "source"), Type: cloudEventsHeader(headers, "type"),
	}

	hasExactEventID := headers["eventid"].name == "event_id" // this spelling has precedence over CloudEvents, see Find
	if m.ID != "" && !hasExactEventID {
		return m
	}

	for _, f := range headerFormats { // Source and Type remain those of the CloudEvents headers, if any
		id := headers[f.id].value
		if id == "" {
			continue
		}

		if f.companion == "" || headers[f.companion].value != "" {
			m.Format = f.format
			m.ID = id

			break
		}
	}

	return m
}

// cloudEventsHeader returns an attribute of a CloudEvent in binary mode, in which the attributes are headers. It
// decodes the value only if the header has the prefix "ce-", because only these bindings, HTTP and NATS, percent-encode
// values.
func cloudEventsHeader(headers map[string]header, attribute string) string {
	for _, prefix := range []string{"ce", "cloudevents", "cloudevents:"} {
		h, ok := headers[prefix+attribute]
		if !ok {
			continue
		}

		if decoded, err := url.PathUnescape(h.value); err == nil && strings.EqualFold(h.name, "ce-"+attribute) {
			return decoded
		}

		return h.value
	}

	return ""
}

// envelopeMarks has a typical substring of each known JSON envelope. Searching for them is much cheaper than parsing
// every body.
var envelopeMarks = []string{`"specversion"`, `"TopicArn"`, `"detail-type"`, `"messageType"`, `"evt_`}

func findInBody(body []byte) Match {
	isInBody := func(mark string) bool { return bytes.Contains(body, []byte(mark)) }
	if !slices.ContainsFunc(envelopeMarks, isInBody) {
		return Match{}
	}

	o, err := parseObject(body)
	if err != nil {
		return Match{Err: err}
	}

	isSNSNotification := o.text("Type") == "Notification" && o.has("TopicArn")
	if !isSNSNotification {
		return matchEnvelope(o)
	}

	// SNS assigns a new id each time an event is published, so an id inside the notification is better.
	inner, err := parseObject([]byte(o.text("Message")))
	if err != nil {
		return Match{Err: err}
	}

	if m := matchEnvelope(inner); m.ID != "" {
		return m
	}

	return Match{Format: "SNS", ID: o.text("MessageId")}
}

func matchEnvelope(o object) Match {
	switch {
	case o.has("specversion"):
		return matchCloudEvent(o)
	case o.has("detail-type", "source", "detail"):
		return Match{Format: "EventBridge", ID: o.text("id"), Type: o.text("detail-type")}
	case o.has("message") && bytes.Contains(o["messageType"], []byte(`"urn:message:`)):
		return Match{Format: "MassTransit", ID: o.text("messageId")}
	case isStripeEvent(o):
		return Match{Format: "Stripe", ID: o.text("id"), Type: o.text("type")}
	default:
		return Match{}
	}
}

func isStripeEvent(o object) bool {
	kind := o.text("object")

	return (kind == "event" || kind == "v2.core.event") && strings.HasPrefix(o.text("id"), "evt_")
}

// CloudEvent reads a CloudEvent in structured mode, without normalising it.
func CloudEvent(body []byte) Match {
	o, err := parseObject(body)
	if err != nil {
		return Match{Err: err}
	}

	return matchCloudEvent(o)
}

func matchCloudEvent(o object) Match {
	m := Match{Format: "CloudEvents", ID: o.text("id"), Source: o.text("source"), Type: o.text("type")}
	if o.text("specversion") == "" || m.ID == "" || m.Source == "" {
		return Match{}
	}

	return m
}

// FindForAdvice is [Find] for a warning or a hint, which is not worth parsing a large body.
func FindForAdvice(metadata map[string]string, body []byte) Match {
	const largestBody = 1 << 20

	if len(body) > largestBody {
		body = nil
	}

	return Find(metadata, body)
}
