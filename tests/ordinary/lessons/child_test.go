package lessons_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
)

const childVariable = "INBOX_TEST_LESSONS_CHILD"

// child is a process that handles one event when it is told to stop, and prints the number of its handler's calls.
type child struct {
	process.Database

	Handler string
	Timeout time.Duration // as of a Timeout in front of the inbox; 0 for none
}

func runChild(c child) error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox(fixture.Consumer("billing"), inbox.WithLogger(watermill.NopLogger{}))
	if err != nil {
		return err
	}

	migrated := ib.Migrate(context.Background())

	fmt.Println("ready")

	if err := errors.Join(migrated, process.UntilStopped()); err != nil {
		return err
	}

	calls, msg := 0, message.NewMessage(watermill.NewUUID(), nil)
	h := map[string]handler{"learner": learner, "observer": observer}[c.Handler]

	if c.Timeout > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
		defer cancel()

		msg.SetContext(ctx)
	}

	err = fixture.Handle(ib, msg, func(ctx context.Context) error {
		calls++

		return h(ctx, db, ib.DB(), msg.UUID)
	})

	fmt.Println(calls)

	return err
}
