package erasure_test

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// state leaves Ann's data in the tables, and returns the keys by each of which an operator may ask for their erasure.
type state struct {
	has       string // Ann's markers before the erasure; SQLite lacks the results of the middleware
	staysFree bool   // a redelivery is handled after the erasure
	options   []inbox.Option
	arrange   func(s *service) (names []inbox.Key)
}

func (s *service) key() inbox.Key { return inbox.KeyOf(s.event) }

func keys(keys ...inbox.Key) []inbox.Key { return keys }

var (
	sentAt      = time.Now().Add(-time.Hour)
	withTime    = inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return sentAt, true })
	fromRenamed = inbox.WithFormerIdentity(func(_ *message.Message, current inbox.Event) (inbox.Event, bool) {
		current.Source = "old-orders"

		return current, true
	})
)

// oldProcess is the version before fromRenamed.
func (s *service) oldProcess() *service {
	old := newService(s.t, s.DB, fixture.Source("old-orders"))
	old.event.Source = "old-orders"

	return old
}

const (
	refusedData = "payload metadata error result"
	letterData  = "payload metadata"
)

var states = map[string]state{
	"handled": {has: "result output", arrange: func(s *service) []inbox.Key {
		s.handle(ann)

		return keys(s.key())
	}},
	"waiting for a retry": {has: refusedData, arrange: func(s *service) []inbox.Key {
		s.store(inbox.WithBackoff(time.Hour, time.Hour))

		return keys(s.key())
	}},
	"dead": {has: refusedData, arrange: func(s *service) []inbox.Key {
		s.store(inbox.WithMaxAttempts(1))

		return keys(s.key())
	}},
	"discarded": {has: "error result", arrange: func(s *service) []inbox.Key {
		s.store(inbox.WithMaxAttempts(1))

		return keys(s.discard(s.key()))
	}},
	"poisoned": {has: "error result", staysFree: true, arrange: func(s *service) []inbox.Key {
		require.ErrorNames(s.t, s.deliver(messageOf(ann), fail), "no account")
		s.report()

		return keys(s.key())
	}},

	"refused": {has: refusedData, arrange: func(s *service) []inbox.Key {
		s.leaveRefused(ann)
		s.report()

		return keys(s.key(), s.letterOf(ann))
	}},
	"refused without a heartbeat": {has: refusedData, arrange: func(s *service) []inbox.Key {
		s.leaveRefused(ann)

		return keys(s.key(), s.letterOf(ann))
	}},
	"refused and discarded": {has: "error result", arrange: func(s *service) []inbox.Key {
		s.leaveRefused(ann)
		s.report()

		return keys(s.key(), s.discard(s.letterOf(ann)))
	}},
	"refused and discarded with a time": {has: "error result", options: []inbox.Option{withTime}, arrange: func(s *service) []inbox.Key {
		s.event.Time = sentAt
		s.leaveRefused(ann)

		return keys(s.discard(s.letterOf(ann)))
	}},
	"refused and then handled": {has: refusedData + " output", arrange: func(s *service) []inbox.Key {
		s.leaveRefused(ann)
		s.handle(ann)

		return keys(s.key(), s.letterOf(ann))
	}},
	"refused before a purge": {has: "payload metadata error", arrange: func(s *service) []inbox.Key {
		s.leaveRefused(ann)
		require.Eventually(s.t, "the purge of the result", func() bool {
			s.purge(0)

			return len(s.rowsWith(ann+"result")) == 0
		})

		return keys(s.key(), s.letterOf(ann))
	}},
	"refused after Bob's refusal": {has: "payload metadata error", staysFree: true, arrange: func(s *service) []inbox.Key {
		s.leaveRefused(bob)
		s.leaveRefused(ann)
		s.report()

		return keys(s.letterOf(ann))
	}},
	"refused between Bob's refusal and success": {has: "payload metadata error", arrange: func(s *service) []inbox.Key {
		s.leaveRefused(bob)
		s.leaveRefused(ann)
		s.report()
		s.handle(bob)

		return keys(s.letterOf(ann))
	}},

	"handled with a letter": {has: letterData + " result output", arrange: func(s *service) []inbox.Key {
		s.handle(ann)
		s.collide(ann)

		return keys(s.key())
	}},
	"collided with Bob's event": {has: letterData, arrange: func(s *service) []inbox.Key {
		s.handle(bob)
		s.collide(ann)

		return keys(s.letterOf(ann))
	}},
	"collided with Bob's event, which had failed": {has: letterData, arrange: func(s *service) []inbox.Key {
		require.ErrorNames(s.t, s.deliver(messageOf(bob), fail), "no account")
		s.reportErrorOf(bob)
		s.handle(bob)
		s.collide(ann)

		return keys(s.letterOf(ann))
	}},
	"purged with a letter": {has: letterData, staysFree: true, arrange: func(s *service) []inbox.Key {
		s.handleQuietly(ann)
		s.collide(ann)
		s.purge(1)

		return keys(s.key(), s.letterOf(ann))
	}},
	"purged with a letter and a time": {has: letterData, staysFree: true, options: []inbox.Option{withTime}, arrange: func(s *service) []inbox.Key {
		s.event.Time = sentAt
		s.handleQuietly(ann)
		s.collide(ann)
		s.purge(1)

		return keys(s.key())
	}},
	"purged with a letter and handled again": {has: letterData + " result output", arrange: func(s *service) []inbox.Key {
		s.handleQuietly(ann)
		s.collide(ann)
		s.purge(1)
		s.handle(ann)

		return keys(s.key())
	}},
	"forgotten with a letter and then poisoned": {has: refusedData, staysFree: true, arrange: func(s *service) []inbox.Key {
		s.handle(ann)
		s.collide(ann)
		s.forget()
		require.ErrorNames(s.t, s.deliver(messageOf(ann), fail), "no account")
		s.report()

		return keys(s.key())
	}},
	"replayed with a letter": {has: letterData + " result output", arrange: func(s *service) []inbox.Key {
		s.handleQuietly(ann)
		s.collide(ann)

		forgotten, err := s.Inbox.ForgetWindow(s.t.Context(), inbox.Window{Consumer: "billing", All: true})
		require.OK(s.t, err)
		require.Equal(s.t, "forgotten", forgotten.Events, 1)
		s.handle(ann)

		return keys(s.key())
	}},

	"failed under a former identity": {has: "error result output", options: []inbox.Option{fromRenamed}, arrange: func(s *service) []inbox.Key {
		old := s.oldProcess()
		require.ErrorNames(s.t, old.deliver(messageOf(ann), fail), "no account")
		old.report()
		s.handle(ann)

		return keys(s.key())
	}},
	"poisoned under a former identity, and then dead": {has: refusedData, options: []inbox.Option{fromRenamed}, arrange: func(s *service) []inbox.Key {
		old := s.oldProcess()
		require.ErrorNames(s.t, old.deliver(messageOf(ann), fail), "no account")
		old.report()
		s.store(inbox.WithMaxAttempts(1))

		return keys(s.key())
	}},
	"handled by an old process, with a letter": {has: letterData + " result output", options: []inbox.Option{fromRenamed}, arrange: func(s *service) []inbox.Key {
		old := s.oldProcess()
		old.handle(ann)
		s.collide(ann)

		return keys(old.key())
	}},
}
