package remedies_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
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
		s.startCalm(func(msg *message.Message) error {
			return cmp.Or(s.write(msg.Context(), "rolled back"), refused)
		})
		s.deliverInTurn(newOrders(orders)...)

		return fmt.Sprintf("%d saved, %d published", s.db.Count(t, "effects"), len(s.broker.On("failures")))
	}
}

func guideCounterUnderSubscriber(_ *testing.T, s *shop) string {
	var committed, uncommitted atomic.Int64

	s.openForSlowHandler()
	stop := s.startSlow(func(msg *message.Message) error {
		var succeeded atomic.Bool

		count := func(context.Context) {
			if succeeded.Load() {
				committed.Add(1)
			} else {
				uncommitted.Add(1)
			}
		}

		countAfterCommit := func() {
			if !inbox.AfterCommit(msg.Context(), count) {
				count(msg.Context())
			}
		}

		if !s.follows {
			countAfterCommit()
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error {
			if s.follows {
				countAfterCommit()
			}

			err := errors.Join(s.charge(msg), s.failOnce(msg))
			succeeded.Store(err == nil)

			return err
		})
	})
	s.storedDay()
	stop() // waits for the handlers, which count after their commit

	return fmt.Sprintf("%d counted after the write, counted early: %t", committed.Load(), uncommitted.Load() > 0)
}

func guideFilledCache(_ *testing.T, s *shop) string {
	var cache sync.Map

	s.open()

	return s.runDay(func(msg *message.Message) error {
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
