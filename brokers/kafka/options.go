package kafka

import (
	"errors"
	"math"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

// SubscriberOption is an option of [NewDurableSubscriber] and [NewSubscriber].
type SubscriberOption interface {
	apply(*settings) error
}

type settings struct {
	prefetch.Settings
	logger    watermill.LoggerAdapter
	client    []ClientOption
	isolation sarama.IsolationLevel
}

type option func(*settings) error

func (o option) apply(s *settings) error { return o(s) }

// WithPrefetch sets the largest number of unfinished messages of one Subscribe: those that handlers are working on, and
// those waiting for their turn. At least 1, default 256.
//
// Half of it is divided among the assigned partitions, at least one for each, and the other half goes to whichever has
// records. So with WithPrefetch(1) each partition has one message in flight, like with Watermill's subscriber.
//
// With [NewDurableSubscriber], the default is 16.
//
// Set the size of the database's connection pool to the number of handlers that run at once, or use a prefetch no
// larger than the pool.
func WithPrefetch(n int) SubscriberOption {
	return option(func(s *settings) error { return s.SetPrefetch(n, math.MaxInt32) })
}

// WithOrderingKey sets a function that returns a message's ordering key. Messages of a Subscribe with the same key are
// handled one after another, in the order of their partition; messages with the key "" have no order. The default is
// the record's key, which handlers get from kafka.MessageKeyFromCtx of Watermill's package. A nil fn is an error. fn is
// called once for each record, by several goroutines. A record that cannot be unmarshaled has no key until it can be.
func WithOrderingKey(fn func(*message.Message) string) SubscriberOption {
	return option(func(s *settings) error { return s.SetOrderingKey(fn) })
}

// WithReadUncommitted also delivers records of transactions that are not committed, or were aborted. By default, and
// whatever Consumer.IsolationLevel says, aborted records are skipped, and those after an open transaction wait for its
// end. The configuration cannot choose, because ReadUncommitted is its zero value.
//
// Do not use it with an inbox: when a producer sends the events of an aborted transaction again, those that were
// committed would be taken for duplicates of the aborted ones.
func WithReadUncommitted() SubscriberOption {
	return option(func(s *settings) error {
		s.isolation = sarama.ReadUncommitted

		return nil
	})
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
	configure func(*sarama.Config)
}

func (o ClientOption) apply(s *settings) error { //nolint:unparam // implements SubscriberOption
	s.client = append(s.client, o)

	return nil
}

// WithClientConfig lets fn change the client library's configuration, for example to set TLS and SASL.
// fn runs once, after the defaults are set. A nil fn is an error.
func WithClientConfig(fn func(*sarama.Config)) ClientOption {
	return ClientOption{configure: fn}
}

func configureClient(config *sarama.Config, opts []ClientOption) error {
	for _, opt := range opts {
		if opt.configure == nil {
			return errors.New("WithClientConfig: the function is nil")
		}

		opt.configure(config)
	}

	return nil
}
