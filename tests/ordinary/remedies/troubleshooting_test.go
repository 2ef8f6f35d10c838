package remedies_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestTroubleshooting(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:   "setting one message aside",
		page:   "docs/troubleshooting.md",
		quotes: []string{"let the handler begin by returning an error for that message's id"},
		run:    setOneMessageAsideUntilItsFix,
		want:   "8 effects, 0 repeated, 1 poisoned, then 9 effects, 0 repeated, 1 poisoned",
	}})
}

func setOneMessageAsideUntilItsFix(_ *testing.T, s *shop) string {
	var fixed atomic.Bool

	harmful := newOrder(-1)

	s.open()
	s.start(func(msg *message.Message) error {
		if msg.UUID == harmful.UUID && !fixed.Load() {
			return errors.New("set aside")
		}

		return s.charge(msg)
	})
	s.deliver(harmful)
	s.day()
	before := s.summary()

	fixed.Store(true)
	s.deliver(s.broker.messages("poison")...)

	return before + ", then " + s.summary()
}
