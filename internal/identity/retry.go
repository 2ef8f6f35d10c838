package identity

import (
	"crypto/rand"
	"strings"
)

// A handler can retry an event by publishing a copy of its message with a delay. The copy has the event's id, so it gets
// a mark, which becomes part of its source for that consumer alone. Other consumers see a duplicate.

const (
	retryKey    = "_inbox_retry" // the metadata "MARK CONSUMER"
	retryPrefix = " (inbox retry "
)

// MarkRetry makes the message with this metadata a new event for a consumer.
func MarkRetry(metadata map[string]string, consumer string) {
	metadata[retryKey] = rand.Text() + " " + consumer
}

// WithRetryMark returns the source that a consumer sees in a message with this metadata.
func WithRetryMark(source string, metadata map[string]string, consumer string) string {
	mark, owner, ok := strings.Cut(metadata[retryKey], " ")
	if !ok || owner != consumer {
		return source
	}

	return source + retryPrefix + mark + ")"
}

// WithoutRetryMark undoes [WithRetryMark].
func WithoutRetryMark(source string) string {
	source, _, _ = strings.Cut(source, retryPrefix)

	return source
}
