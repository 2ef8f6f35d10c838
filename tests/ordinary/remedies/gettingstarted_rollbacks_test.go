package remedies_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// guideFailureRecord inserts a recording middleware after the poison queue, or else at the wrong position.
func guideFailureRecord(wrongPosition int) func(*testing.T, *shop) string {
	refused := errors.New("the card is refused")

	return func(t *testing.T, s *shop) string {
		position := wrongPosition
		if s.follows {
			position = 1
		}

		s.open()
		s.middlewares = slices.Insert(s.middlewares, position, func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := h(msg)
				if errors.Is(err, refused) {
					err = errors.Join(err, s.charge(msg), s.events.Publish("failures", msg.CopyWithContext()))
				}

				return outputs, err
			}
		})
		s.router.AddConsumerHandler("billing", "orders", s.source, func(msg *message.Message) error {
			return cmp.Or(s.write(msg.Context(), "rolled back"), refused)
		})
		s.run()

		for i := range orders {
			s.deliver(newOrder(i))
		}

		return fmt.Sprintf("%d saved, %d published", s.db.Count(t, "effects"), len(s.broker.messages("failures")))
	}
}

func guideFilledCache(_ *testing.T, s *shop) string {
	var cache sync.Map

	s.open()

	return guideDay(s, func(msg *message.Message) error {
		if _, isCharged := cache.Load(msg.UUID); isCharged {
			return nil
		}

		fill := func(context.Context) { cache.Store(msg.UUID, true) }
		if s.follows {
			inbox.AfterCommit(msg.Context(), fill)
		} else {
			fill(msg.Context())
		}

		return s.charge(msg)
	})
}
