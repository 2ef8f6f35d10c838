package amqp

import (
	"fmt"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

const (
	// maxNameLength is AMQP's limit for the names of queues, exchanges and headers, in bytes.
	maxNameLength = 255
	// maxReconnectPause replaces Watermill's minute, which would prolong an outage.
	maxReconnectPause = 5 * time.Second
)

// presetPrefetch sets a default. Unlike WithPrefetch, it does not ask for concurrency.
var presetPrefetch = option(func(s *settings) error {
	s.Prefetch = preset.Prefetch

	return nil
})

// NewDurableSubscriber connects to url and returns a subscriber that needs no further configuration. url is an amqp://
// or amqps:// URL, or a comma-separated list with a URL for each node of a cluster. Give each handler its own consumer
// name. Instances of a service use the same name, and share the messages.
//
// Subscribe declares the fanout exchange TOPIC and the quorum queue TOPIC_CONSUMER, with a delivery limit that is never
// reached. With [WithOrderingKey], the queue has a single active consumer, so that the order holds across instances. A
// second subscription to a topic is an error, because the two would split the messages.
//
// An existing queue is used as it is, and an error is logged if its properties can lose or reorder messages. If
// everything exists, the user needs only read permission on the queue. A stream or an exchange of another type is an
// error: use [NewSubscriber] for a topology of your own.
//
// The subscriber delivers one message at a time ([WithPrefetch]), reads messages from any producer ([Marshaler]),
// reconnects without limit, and logs errors to slog.Default ([WithLogger]).
func NewDurableSubscriber(url, consumer string, opts ...SubscriberOption) (*Subscriber, error) {
	durable, err := preset.NewConsumer(consumer)
	if err != nil {
		return nil, fmt.Errorf("amqp: %w", err)
	}

	if url == "" { // Watermill's error would name a field of its configuration
		return nil, fmt.Errorf("amqp: %w", errURL)
	}

	config := wmamqp.NewDurablePubSubConfig(url, wmamqp.GenerateQueueNameTopicNameWithSuffix(consumer))
	config.Marshaler = Marshaler{}
	config.Connection.Reconnect = wmamqp.DefaultReconnectConfig()
	config.Connection.Reconnect.BackoffMaxInterval = maxReconnectPause

	s, err := NewSubscriber(config, preset.Logger(), append([]SubscriberOption{presetPrefetch}, opts...)...)
	if err != nil {
		return nil, err
	}

	s.durable = durable

	return s, nil
}

func validateName(kind, name string) error {
	if name == "" || len(name) > maxNameLength {
		return fmt.Errorf("the %s name %q must have 1 to %d bytes", kind, name, maxNameLength)
	}

	return nil
}
