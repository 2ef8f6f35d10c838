package prefetch

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// DefaultPrefetch is the default of WithPrefetch for a subscription that is not serial.
const DefaultPrefetch = 256

// OrderingKey returns a message's ordering key: messages with the same key are handled one after another. "" means no
// order.
type OrderingKey func(*message.Message) string

// Keyed is embedded in the subscribers, and tells the inbox whether their messages have ordering keys.
type Keyed = ordering.Keyed

// Settings are what the options of the subscribers set.
type Settings struct {
	Prefetch    int // 0: not set
	OrderingKey OrderingKey

	chosePrefetch bool // Prefetch comes from WithPrefetch, and is no default
}

// Negotiate tells the inbox whether the settings ask for concurrency, and reports whether the subscription is serial:
// neither the settings nor the inbox's options say how many messages may be handled at once. ctx is the context of
// Subscribe.
func (s *Settings) Negotiate(ctx context.Context) (isSerial bool) {
	concurrency := ordering.ConcurrencyOf(ctx)

	if s.OrderingKey != nil || (s.chosePrefetch && s.Prefetch > 1) {
		concurrency.Allow()
	}

	return !s.chosePrefetch && !concurrency.IsAllowed()
}

// Configure applies the options of a subscriber to s, which is a Settings or contains one. O is the option type of the
// broker's package, and apply is the method that applies an option.
func Configure[O, S any](s S, opts []O, apply func(O, *S) error) (S, error) {
	for _, opt := range opts {
		if any(opt) == nil {
			return s, errors.New("a SubscriberOption is nil")
		}

		if err := apply(opt, &s); err != nil {
			return s, err
		}
	}

	return s, nil
}

// SetPrefetch implements WithPrefetch; most is the limit of the broker.
func (s *Settings) SetPrefetch(n, most int) error {
	if n < 1 || n > most {
		return fmt.Errorf("WithPrefetch(%d): must be from 1 to %d", n, most)
	}

	s.Prefetch = n
	s.chosePrefetch = true

	return nil
}

// SetOrderingKey implements WithOrderingKey.
func (s *Settings) SetOrderingKey(fn OrderingKey) error {
	if fn == nil {
		return errors.New("WithOrderingKey: the function is nil")
	}

	s.OrderingKey = fn

	return nil
}

// Config adds the logger and the functions of WithClientConfig to the Settings. C is the configuration of the broker's
// client.
type Config[C any] struct {
	Settings
	Logger watermill.LoggerAdapter // nil: not set
	client []func(*C)
}

// SetLogger implements WithLogger.
func (c *Config[C]) SetLogger(logger watermill.LoggerAdapter) error {
	if logger == nil {
		return errors.New("WithLogger: the logger is nil")
	}

	c.Logger = logger

	return nil
}

// AddClientConfig implements WithClientConfig.
func (c *Config[C]) AddClientConfig(fn func(*C)) error {
	if fn == nil {
		return errors.New("WithClientConfig: the function is nil")
	}

	c.client = append(c.client, fn)

	return nil
}

// ConfigureClient calls the functions from WithClientConfig, in order.
func (c *Config[C]) ConfigureClient(client *C) {
	for _, configure := range c.client {
		configure(client)
	}
}
