package queue

import (
	"context"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file serves a deprecated use of inbox.WithMaxAttempts, as an option of inbox.New. The middleware then counts the
// attempts at a message that stays with the broker, and finally stores the message as a dead letter.

const attemptStepPrefix = "inbox attempt "

// countTimeout limits a write of an AttemptCounter, in case the server does not answer.
const countTimeout = 30 * time.Second

// AttemptCounter counts one attempt at an event whose message is not stored. Each attempt is a row in the table of
// steps (see [store.Step]), so all processes share the count, and retention and Forget delete it.
type AttemptCounter struct {
	db    *store.DB
	event store.Event
	step  string
}

// NewAttemptCounter returns the counter for a new attempt.
func NewAttemptCounter(db *store.DB, ev identity.Event) AttemptCounter {
	return AttemptCounter{
		db:    db,
		event: store.Event{Event: ev, Key: identity.KeyOf(ev)},
		step:  attemptStepPrefix + uuid.NewString(),
	}
}

// Add counts the attempt and returns the event's total, or 0 if the event is already on record. It is idempotent.
func (c AttemptCounter) Add(ctx context.Context) (attempts int, err error) {
	err = c.write(ctx, func(ctx context.Context, tx *store.Tx) error {
		attempts = 0

		record, err := c.db.Ledger.Record(ctx, tx, c.event.Key, store.WithoutOutputs)
		if err != nil || record.Known {
			return err
		}

		if err := c.db.Ledger.KeepStep(ctx, tx, c.event.Key, c.step, []byte{}); err != nil {
			return err
		}

		steps, err := c.db.Ledger.Steps(ctx, tx, c.event.Key)
		for _, step := range steps {
			if strings.HasPrefix(step.Name, attemptStepPrefix) {
				attempts++
			}
		}

		return err
	})

	return attempts, err
}

// Undo reverts Add.
func (c AttemptCounter) Undo(ctx context.Context) error {
	return c.write(ctx, func(ctx context.Context, tx *store.Tx) error {
		return c.db.Ledger.DeleteSteps(ctx, tx, c.event.Key, c.step)
	})
}

// StoreDeadLetter stores the event's message as a dead letter, and moves the count of attempts from the steps to the
// dead letter. It returns false if the event was already on record.
func (c AttemptCounter) StoreDeadLetter(
	ctx context.Context, msg *message.Message, attempts int, cause error,
) (stored bool, err error) {
	arrivals := []Arrival{{Event: c.event, Message: msg, Refused: cause}}

	err = c.hold(ctx, func(ctx context.Context) error {
		results, _, err := For(c.db).Store(ctx, message.SubscribeTopicFromCtx(ctx), &Lease{}, arrivals)
		stored = err == nil && results[0] == StoredDead

		return err
	})
	if !stored {
		return false, err
	}

	return true, c.write(ctx, func(ctx context.Context, tx *store.Tx) error {
		if err := c.db.Ledger.MarkExhausted(ctx, tx, c.event.Key, attempts); err != nil {
			return err
		}

		return c.db.Ledger.DeleteSteps(ctx, tx, c.event.Key, attemptStepPrefix+"%")
	})
}

func (c AttemptCounter) write(ctx context.Context, fn func(ctx context.Context, tx *store.Tx) error) error {
	return c.hold(ctx, func(ctx context.Context) error {
		return c.db.Write(ctx, func(tx *store.Tx) error { return fn(ctx, tx) })
	})
}

// hold repeats work during an outage. The end of ctx stops the waiting, but not the work.
func (c AttemptCounter) hold(ctx context.Context, work func(ctx context.Context) error) error {
	return c.db.Outages.Hold(ctx, func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), countTimeout)
		defer cancel()

		return work(ctx)
	})
}
