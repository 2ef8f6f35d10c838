package remedies_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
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
	}, {
		name:   "recovering poisoned messages",
		page:   "docs/operations.md",
		quotes: []string{"republish the poisoned messages to their original topic, with the same UUIDs and metadata"},
		run:    republishPoisonedAfterTheFix,
		want:   "8 effects, 0 repeated, 8 poisoned",
	}, {
		name:   "recovering a message without an id",
		page:   "docs/troubleshooting.md",
		quotes: []string{"republish each poisoned event once with an id"},
		run:    republishPoisonedWithAnID,
		want:   "9 effects, 0 repeated, 1 poisoned",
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

func republishPoisonedAfterTheFix(_ *testing.T, s *shop) string {
	var fixed atomic.Bool

	s.open()
	s.start(func(msg *message.Message) error {
		if !fixed.Load() {
			return errors.New("no such customer")
		}

		return s.charge(msg)
	})
	s.day() // poisons each order twice

	fixed.Store(true)
	s.deliver(s.broker.messages("poison")...)

	return s.summary()
}

func republishPoisonedWithAnID(_ *testing.T, s *shop) string {
	anonymous := newOrder(-1)
	anonymous.UUID = ""
	s.expected = []string{"no-event-id"}

	s.open()
	s.start(s.charge)
	s.deliver(anonymous)
	s.day()

	for _, poisoned := range s.broker.messages("poison") {
		named := poisoned.Copy()
		named.UUID = watermill.NewUUID()
		s.deliver(named)
	}

	return s.summary()
}
