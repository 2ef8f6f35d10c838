package publish

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// ErrRefused marks a publisher's error that is about the message, so waiting for the broker cannot help. Its text is stored
// data, see [WasRefused].
var ErrRefused = errors.New("the broker refuses the message as too large or invalid")

// WasRefused reports whether the stored text of an error has [ErrRefused].
func WasRefused(lastError string) bool { return strings.Contains(lastError, ErrRefused.Error()) }

// refusals matches the errors with which Kafka, RabbitMQ, NATS and their clients refuse a message. Only their texts identify
// them: several have no code, and the core links no broker's client. An error that does not match counts as an outage, which
// costs only time. tests/brokers/retries checks the expression against real brokers.
var refusals = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`(message|payload|record)( was| is)? too (large|big)`,
	`(message|payload|header|metadata)\b.* (larger than|exceeds)`,
	`maximum payload exceeded`,
	`record has failed the validation`,
}, "|"))

// markRefusal adds [ErrRefused] to a publisher's error if that applies.
func markRefusal(err error) error {
	if err == nil || errors.Is(err, ErrRefused) || !isRefusal(err) {
		return err
	}

	return fmt.Errorf("%w (%w)", err, ErrRefused)
}

// isRefusal reads only the root causes, because the errors around them quote topics and ids.
func isRefusal(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), isRefusal)
	}

	if cause := errors.Unwrap(err); cause != nil {
		return isRefusal(cause)
	}

	return err != nil && refusals.MatchString(err.Error())
}

type failureKey struct{}

// OnFailure has report called if a publisher from [Watch] or [Publishers.Add] cannot publish the messages. A router publishes a
// handler's returned messages itself, and tells the subscriber only that something has failed.
func OnFailure(messages []*message.Message, report func(err error)) {
	for _, msg := range messages {
		msg.SetContext(context.WithValue(msg.Context(), failureKey{}, report))
	}
}

// publishAndReport returns the broker's error unchanged.
func publishAndReport(broker message.Publisher, topic string, messages []*message.Message) error {
	err := broker.Publish(topic, messages...)
	if err == nil {
		return nil
	}

	for _, msg := range messages {
		if report, ok := msg.Context().Value(failureKey{}).(func(error)); ok {
			report(fmt.Errorf("inbox: publishing the returned messages to topic %q: %w", identity.Printable(topic), markRefusal(identity.Usable(err))))

			break
		}
	}

	return err
}

// Watch returns a publisher that reports the errors of broker, see [OnFailure].
func Watch(broker message.Publisher) message.Publisher { return watched{broker} }

type watched struct{ message.Publisher }

func (w watched) Publish(topic string, messages ...*message.Message) error {
	return publishAndReport(w.Publisher, topic, messages)
}

// String returns the name that a router would give to the broker's publisher in contexts and metrics.
func (w watched) String() string {
	if named, ok := w.Publisher.(fmt.Stringer); ok {
		return named.String()
	}

	return strings.TrimLeft(fmt.Sprintf("%T", w.Publisher), "*")
}
