package remedies_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestALockingReadWithoutTheContext(t *testing.T) {
	t.Parallel()

	withRowLocks := []testdb.Engine{testdb.PQ, testdb.MySQL}

	followInBothWirings(t, []remedy{{
		name:     "passing the context",
		sections: []string{"docs/warnings.md#a-missing-context"},
		engines:  withRowLocks,
		run: func(_ *testing.T, s *shop) string {
			s.open()

			return lockAnAccount(s, s.follows)
		},
		want: "locked: true, warnings []",
	}, {
		name:    "adding WithAutoJoin",
		engines: withRowLocks,
		run: func(_ *testing.T, s *shop) string {
			s.open(inbox.WithAutoJoin())

			return lockAnAccount(s, false)
		},
		want: "locked: true, warnings []",
	}})
}

// lockAnAccount reports whether a handler's first statement keeps another transaction from locking the same row.
func lockAnAccount(s *shop, passesContext bool) string {
	lock := "SELECT balance FROM " + s.createLayersAccounts() + " WHERE id = 1 FOR UPDATE"
	isLocked := false

	s.start(func(msg *message.Message) error {
		ctx := context.Background()
		if passesContext {
			ctx = msg.Context()
		}

		err := s.repo.QueryRowContext(ctx, lock).Scan(new(int))
		isLocked = s.db.QueryRowContext(s.t.Context(), lock+" NOWAIT").Scan(new(int)) != nil

		return err
	})
	s.deliver(newOrder(0))

	return fmt.Sprintf("locked: %t, warnings %v", isLocked, s.warnings())
}
