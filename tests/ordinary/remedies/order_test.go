package remedies_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestOrder(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "keeping the order of the subscriber",
		sections: []string{"docs/order.md#choose-your-setup"},
		run: func(_ *testing.T, s *shop) string {
			calls := &callsByKey{shop: s, keyOf: orderingAccount}

			s.open()
			s.start(calls.charge)

			for number := range orders {
				order := newOrder(number)
				s.deliver(order)
				s.deliver(order)
			}

			return calls.summary()
		},
		want: allOnce,
	}, {
		name:     "giving Subscriber a key",
		sections: []string{"docs/order.md#choose-your-setup"},
		run: func(_ *testing.T, s *shop) string {
			var opts []inbox.SubscriberOption
			if s.follows {
				opts = append(opts, inbox.WithOrderingKey(orderingAccount))
			}

			calls := &callsByKey{shop: s, keyOf: orderingAccount}

			s.openForSlowHandler()
			s.addSlowHandler(s.troubled(calls.charge), opts...).AddMiddleware(s.ib.Middleware)
			s.run()
			s.storedDay()

			return calls.summary()
		},
		problem: "out of order",
		want:    allOnce,
	}, {
		name:     "giving all messages one key",
		sections: []string{"docs/order.md#one-call-at-a-time"},
		run: func(_ *testing.T, s *shop) string {
			calls := &callsByKey{shop: s, keyOf: func(*message.Message) string { return "all" }}

			s.openForSlowHandler()
			handler := s.addSlowHandler(s.troubled(calls.charge), inbox.WithOrderingKey(calls.keyOf))
			handler.AddMiddleware(s.ib.Middleware)
			s.run()
			s.storedDay()

			return calls.summary()
		},
		want: allOnce,
	}, {
		name:     "blocking a key with a dead letter",
		sections: []string{"docs/order.md#choose-your-setup", "docs/order.md#a-failed-message-holds-its-key"},
		run: func(t *testing.T, s *shop) string {
			letter := s.dayWithDeadLetter(rejectOrderZero,
				inbox.WithStoreOnFailure(), inbox.WithOrderingKey(orderingAccount), inbox.WithStrictOrder())
			require.Eventually(t, "the other account", func() bool { return s.db.Effects(t)["7"] == 1 })
			s.db.RequireOnce(t, "1", "3", "5", "7")

			s.discard(letter.Key)

			return s.summaryAfterRetries()
		},
		want: "7 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "publishing a copy with its context",
		sections: []string{"docs/kafka.md#copied-metadata"},
		run: func(t *testing.T, s *shop) string {
			s.open()
			s.start(func(msg *message.Message) error {
				next := msg.CopyWithContext()
				next.UUID = watermill.NewUUID()
				next.Metadata.Set("event_id", next.UUID)

				return s.events.Publish("copies", next)
			})
			s.day()
			require.Eventually(t, "the copies", func() bool { return s.broker.Distinct("copies") >= orders })

			return fmt.Sprint("extra copies: ", s.broker.Distinct("copies") > orders)
		},
		want: "extra copies: false",
	}})
}

func orderingAccount(msg *message.Message) string { return msg.Metadata.Get("account") }

// callsByKey records the order of a handler's calls.
type callsByKey struct {
	shop  *shop
	keyOf func(*message.Message) string

	mu      sync.Mutex
	numbers map[string][]int
}

// charge is the handler. Without the remedy, order 0 fails until order 2 has overtaken it.
func (c *callsByKey) charge(msg *message.Message) error {
	calls := c.record(msg)
	if !c.shop.follows && numberOf(msg) == 0 && !slices.Contains(calls, 2) {
		return inbox.RetryAfter(msg.Context(), time.Millisecond, errOrderZero)
	}

	return c.shop.charge(msg)
}

// record returns the calls of the message's key so far.
func (c *callsByKey) record(msg *message.Message) []int {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.numbers == nil {
		c.numbers = make(map[string][]int)
	}

	key := c.keyOf(msg)
	c.numbers[key] = append(c.numbers[key], numberOf(msg))

	return slices.Clone(c.numbers[key])
}

func (c *callsByKey) summary() string {
	summary := c.shop.summaryAfterRetries()

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, numbers := range c.numbers {
		if !slices.IsSorted(numbers) {
			return "out of order"
		}
	}

	return summary
}
