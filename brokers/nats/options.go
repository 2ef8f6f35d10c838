package nats

import (
	"errors"
	"math"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

// SubscriberOption is an option of [NewDurableSubscriber] and [NewSubscriber].
type SubscriberOption interface {
	apply(*settings) error
}

type settings struct {
	prefetch.Settings
	logger watermill.LoggerAdapter
	client []ClientOption
}

type option func(*settings) error

func (o option) apply(s *settings) error { return o(s) }

// WithPrefetch sets the maximum number of unacked messages per subscription. The limit includes messages that wait for
// their ordering key or for a retry. n must be at least 1, which behaves like Watermill's subscriber. The default is 16
// for [NewDurableSubscriber] and 256 for [NewSubscriber].
//
// Subscribe returns an error if the consumer's MaxAckPending is unlimited or less than n. MaxAckPending, 1000 by
// default, limits the messages that the server sends to all subscribers of the consumer. Messages beyond the prefetch
// are buffered in this process and reported to the server as in progress.
//
// Each running handler needs a database connection, so size the connection pool and the prefetch together.
func WithPrefetch(n int) SubscriberOption {
	return option(func(s *settings) error { return s.SetPrefetch(n, math.MaxInt32) })
}

// WithOrderingKey sets a function that returns a message's ordering key. Within a subscription, messages with the same
// key are handled sequentially, in the order of delivery; messages with an empty key are unordered. By default, all
// messages are unordered. A nil fn is an error. fn is called once for each delivery, by one goroutine.
//
// The order holds across restarts, as the package documentation describes, but only while the consumer has one subscriber:
// other members of a queue group may handle messages with the same key at the same time. A subscription logs an error when
// it first notices that a message went elsewhere.
//
// [NewDurablePublisher] accepts the option, so that a producer's code is the same for every broker. It never calls fn,
// because a stream keeps the order of all its messages.
func WithOrderingKey(fn func(*message.Message) string) ClientOption {
	return ClientOption{set: func(s *settings) error { return s.SetOrderingKey(fn) }}
}

// WithLogger sets the subscriber's logger. The default is slog.Default for [NewDurableSubscriber], and the logger
// argument for [NewSubscriber]. A nil logger is an error.
func WithLogger(logger watermill.LoggerAdapter) SubscriberOption {
	return option(func(s *settings) error {
		if logger == nil {
			return errors.New("WithLogger: the logger is nil")
		}

		s.logger = logger

		return nil
	})
}

// ClientOption is an option of [NewDurablePublisher]. It is also a [SubscriberOption].
type ClientOption struct {
	configure func(*nats.Options) // from WithClientConfig
	set       option              // from any other option
}

func (o ClientOption) apply(s *settings) error {
	if o.set != nil {
		return o.set(s)
	}

	s.client = append(s.client, o)

	return nil
}

// WithClientConfig lets fn change the client library's configuration, for example to set TLS and credentials.
// fn runs once, after the defaults are set. A nil fn is an error.
func WithClientConfig(fn func(*nats.Options)) ClientOption {
	return ClientOption{configure: fn}
}

func configureClient(config *nats.Options, opts []ClientOption) error {
	for _, opt := range opts {
		if opt.configure == nil {
			return errors.New("WithClientConfig: the function is nil")
		}

		opt.configure(config)
	}

	return nil
}
