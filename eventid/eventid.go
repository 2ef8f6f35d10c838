// Package eventid has extractors for inbox.WithEventID and inbox.WithSource:
//
//	inbox.WithEventID(eventid.Header("Idempotency-Key"), eventid.JSON("meta", "id"), eventid.Header("event_id"),
//		func(msg *message.Message) string { return msg.UUID })
//
// These options replace the default for all handlers of an inbox, so the extractors must cover every producer. For
// CloudEvents, also pass inbox.WithKnownProducers. A later change makes handled events look new:
// https://github.com/watermill-inbox/inbox/blob/main/docs/renaming.md#changing-the-identity
//
// An extractor returns "" if the value is missing or is a placeholder such as "null". A body yields no value unless it
// is a JSON object, which may have any size. If an extractor reads a body with more than 10,000 levels, the inbox
// refuses the message with inbox.ErrNoEventID. All extractors are safe for concurrent use.
package eventid

import (
	"cmp"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity/producer"
)

// Header returns an extractor for a metadata key. It ignores case, hyphens, underscores, dots and spaces, so "event_id"
// also finds "eventId" and "Event-Id". If a message has several spellings, the exact spelling wins.
func Header(name string) func(*message.Message) string {
	return func(msg *message.Message) string { return producer.Header(msg.Metadata, name) }
}

// JSON returns an extractor for a string or number in the body. Each argument is the exact name of an object member:
// JSON("meta", "id") finds 7 in {"meta":{"id":7}}. A number is returned as it is written, with every digit.
func JSON(name string, nested ...string) func(*message.Message) string {
	path := slices.Concat([]string{name}, nested)

	return func(msg *message.Message) string {
		value, err := producer.Field(msg.Payload, path...)
		producer.Report(msg, err)

		return value
	}
}

// Known returns the id that inbox.WithKnownProducers finds, or "" for other messages, such as Watermill's. Prefer that
// option, which also finds the source within which a CloudEvent's id is unique.
func Known(msg *message.Message) string { return find(msg).ID }

// KnownSource returns the source of a CloudEvent in binary or structured mode, and otherwise the subscribed topic.
// Unlike the default, it ignores the metadata "event_source".
func KnownSource(msg *message.Message) string {
	return cmp.Or(find(msg).Source, message.SubscribeTopicFromCtx(msg.Context()))
}

func find(msg *message.Message) producer.Match {
	m := producer.Find(msg.Metadata, msg.Payload)
	producer.Report(msg, m.Err)

	return m
}
