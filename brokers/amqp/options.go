package amqp

import (
	"errors"
	"math"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp "github.com/rabbitmq/amqp091-go"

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
// those waiting for their turn, and those pausing after a nack. It is the channel's Qos, so the server sends no more.
// From 1, like Watermill's subscriber, to 65535, the limit of AMQP. The default is Consume.Qos.PrefetchCount from the
// configuration if that is more than 1, else 256.
//
// With [NewDurableSubscriber], the default is 16.
//
// Set the size of the database's connection pool to the number of handlers that run at once, or use a prefetch no
// larger than the pool.
func WithPrefetch(n int) SubscriberOption {
	return option(func(s *settings) error { return s.SetPrefetch(n, math.MaxUint16) })
}

// WithOrderingKey sets a function that returns a message's ordering key. Messages of a Subscribe with the same key are
// handled one after another, in the order of delivery; messages with the key "" have no order. By default there is no
// order. A nil fn is an error. fn is called once for each delivery, by one goroutine at a time.
//
// The order only holds within one Subscribe. If a queue has several consumers, declare it with
// x-single-active-consumer, or distribute the keys to several queues with an exchange of type x-consistent-hash.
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
	configure func(*amqp.Config)
}

func (o ClientOption) apply(s *settings) error { //nolint:unparam // implements SubscriberOption
	s.client = append(s.client, o)

	return nil
}

// WithClientConfig lets fn change the client library's configuration, for example to set TLS certificates.
// fn runs once, after the defaults are set. A nil fn is an error.
func WithClientConfig(fn func(*amqp.Config)) ClientOption {
	return ClientOption{configure: fn}
}

func configureClient(config *amqp.Config, opts []ClientOption) error {
	for _, opt := range opts {
		if opt.configure == nil {
			return errors.New("WithClientConfig: the function is nil")
		}

		opt.configure(config)
	}

	return nil
}
