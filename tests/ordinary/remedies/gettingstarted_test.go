package remedies_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestGettingStarted(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:   "passing the context to a statement",
		page:   "docs/getting-started.md",
		quotes: []string{"`db.ExecContext`, `db.QueryContext`, `db.BeginTx`"},
		run: func(_ *testing.T, s *shop) string {
			s.open()
			s.start(func(msg *message.Message) error {
				if s.follows {
					return s.charge(msg)
				}

				return s.write(context.Background(), string(msg.Payload))
			})
			s.day()

			return s.summary()
		},
		problem: "8 effects, 8 repeated, 0 poisoned",
		want:    allOnce,
	}})
}
