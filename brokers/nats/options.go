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

// WithPrefetch sets the largest number of unfinished messages of one Subscribe: those that handlers are working on,
// those waiting for their turn, and those pausing after a nack. At least 1, which is like Watermill's subscriber; default
// 256.
//
// The consumer's MaxAckPending must be a limit, and not be lower, or Subscribe returns an error. It limits the messages
// that the server sends to all subscribers of the consumer, 1000 by default. If the server sends more than the prefetch,
// the rest waits in this process, and the server is told that it is in progress.
//
// With [NewDurableSubscriber], the default is 16.
//
// Set the size of the database's connection pool to the number of handlers that run at once, or use a prefetch no
// larger than the pool.
func WithPrefetch(n int) SubscriberOption {
	return option(func(s *settings) error { return s.SetPrefetch(n, math.MaxInt32) })
}

// WithOrderingKey sets a function that returns a message's ordering key. Messages of a Subscribe with the same key are
// handled one after another, in the order of delivery; messages with the key "" have no order. By default there is no
// order. A nil fn is an error. fn is called once for each delivery, by one goroutine.
//
// The order only holds within one Subscribe: other members of a queue group may handle messages with the same key at
// the same time.
func WithOrderingKey(fn func(*message.Message) string) SubscriberOption {
	return option(func(s *settings) error { return s.SetOrderingKey(fn) })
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
	configure func(*nats.Options)
}

func (o ClientOption) apply(s *settings) error { //nolint:unparam // implements SubscriberOption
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
