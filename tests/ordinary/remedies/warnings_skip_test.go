package remedies_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTheWarningOfAnInnerRecordErrors(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "moving the middleware",
		sections: []string{"docs/warnings.md#record-errors-inside"},
		run:      skipUnderASubscriber,
		problem:  "1 effects, 1 warnings",
		want:     "1 effects, 0 warnings",
	}, {
		name:     "AddHandler beside the router's inbox",
		sections: []string{"docs/warnings.md#record-errors-inside"},
		run: func(t *testing.T, s *shop) string {
			s.open()
			s.startRetried(func(msg *message.Message) error {
				if err := s.failOnce(msg); err != nil { // so that the message is stored
					return err
				}

				return s.chargeOnlyTheFirst(msg)
			})

			return skipSummary(t, s)
		},
		want: "1 effects, 0 warnings",
	}, {
		name:     "omitting one step",
		sections: []string{"docs/warnings.md#record-errors-inside"},
		run:      skipOneStep,
		problem:  "0 effects, 1 warnings",
		want:     "3 effects, 0 warnings",
	}})
}

func (s *shop) chargeOnlyTheFirst(msg *message.Message) error {
	if err := s.charge(msg); err != nil || numberOf(msg) == 0 {
		return err
	}

	return inbox.ErrSkip
}

func skipUnderASubscriber(t *testing.T, s *shop) string {
	s.open()

	s.middlewares = []message.HandlerMiddleware{s.ib.Middleware, inbox.RecordErrors}
	if s.follows {
		s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors, s.ib.Middleware}
	}

	return skipStored(t, s, s.chargeOnlyTheFirst)
}

// skipOneStep writes on a transaction that only the skipped step has looked up.
func skipOneStep(t *testing.T, s *shop) string {
	s.open()
	s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors, s.ib.Middleware}

	return skipStored(t, s, func(msg *message.Message) error {
		var tx *sql.Tx

		step := inbox.RecordErrors(func(msg *message.Message) ([]*message.Message, error) {
			tx, _ = inbox.TxFromContext(msg.Context())
			if s.follows {
				return nil, nil
			}

			return nil, inbox.ErrSkip
		})
		if _, err := step(msg); err != nil {
			return err
		}

		return s.pool.WriteEffect(msg.Context(), tx, string(msg.Payload))
	})
}

// skipStored runs the case's middlewares behind the README's PoisonQueue and Retry.
func skipStored(t *testing.T, s *shop, h message.NoPublishHandlerFunc) string {
	s.middlewares = append([]message.HandlerMiddleware{inbox.FailuresOnly(s.poisonQueue), s.retry}, s.middlewares...)
	s.startStoredBilling(s.troubled(h))

	return skipSummary(t, s)
}

func skipSummary(t *testing.T, s *shop) string {
	s.deliver(newOrder(0), newOrder(1), newOrder(2))
	s.db.AwaitEmptyQueue(t)
	require.Equal(t, "poisoned messages", s.broker.Distinct("poison"), 0)

	return fmt.Sprintf("%d effects, %d warnings", len(s.db.Effects(t)), len(s.log.Warnings("record-errors-inside")))
}
