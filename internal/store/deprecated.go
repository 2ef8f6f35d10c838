package store

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// DeprecatedStatements is the part of a [Ledger] that only the deprecated options use.
type DeprecatedStatements interface {
	// LimitLockWait runs fn with a lock timeout, and then restores the previous timeout.
	LimitLockWait(ctx context.Context, tx *Tx, d time.Duration, fn func() error) error
	// DeleteSteps deletes an event's steps whose names match a LIKE pattern.
	DeleteSteps(ctx context.Context, tx *Tx, key identity.Key, pattern string) error
	// MarkExhausted records that a dead letter ran out of attempts.
	MarkExhausted(ctx context.Context, tx *Tx, key identity.Key, attempts int) error
}

// LimitClaimWait returns a ledger whose Claim fails with [ErrInFlight] after it has waited d for a lock.
func LimitClaimWait(ledger Ledger, d time.Duration) Ledger { return limitedLedger{ledger, d} }

type limitedLedger struct {
	Ledger

	timeout time.Duration
}

func (l limitedLedger) Claim(ctx context.Context, tx *Tx, events []Event) (claimed Keys, err error) {
	err = l.LimitLockWait(ctx, tx, l.timeout, func() (err error) {
		claimed, err = l.Ledger.Claim(ctx, tx, events)

		return err
	})

	// SQLite reports the timeout as a conflict, which would be retried. The caller recognises the other engines' errors.
	if engine := tx.db.Engine; err != nil && engine.OneWriter() && engine.ClassifyError(err) == Conflict {
		err = fmt.Errorf("%w: %w", ErrInFlight, err)
	}

	return claimed, err
}

const attemptStepPrefix = "inbox attempt "

// AttemptCounter counts one attempt at an event whose message is not stored. Each attempt is a row in the table of
// steps, so all processes share the count, and retention and Forget delete it.
type AttemptCounter struct {
	db    *DB
	event Event
	step  string
}

// NewAttemptCounter returns the counter for a new attempt.
func NewAttemptCounter(db *DB, ev identity.Event) AttemptCounter {
	return AttemptCounter{db: db, event: Event{Event: ev, Key: identity.KeyOf(ev)}, step: attemptStepPrefix + uuid.NewString()}
}

// Add counts the attempt and returns the event's total, or 0 if the event is already on record. It is idempotent.
func (c AttemptCounter) Add(ctx context.Context) (attempts int, err error) {
	err = c.write(ctx, func(ctx context.Context, tx *Tx) error {
		attempts = 0

		if record, err := c.db.Ledger.Record(ctx, tx, c.event.Key, false); err != nil || record.Known {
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
	return c.write(ctx, func(ctx context.Context, tx *Tx) error {
		return c.db.Ledger.DeleteSteps(ctx, tx, c.event.Key, c.step)
	})
}

// StoreDeadLetter stores the event's message as a dead letter, and moves the count there. It returns false if the event
// was already on record.
func (c AttemptCounter) StoreDeadLetter(ctx context.Context, msg *message.Message, attempts int, cause error) (stored bool, err error) {
	arrivals := []Arrival{{Event: c.event, Message: msg, Refused: cause}}

	err = c.hold(ctx, func(ctx context.Context) error {
		results, _, err := c.db.Queue.Store(ctx, message.SubscribeTopicFromCtx(ctx), &Lease{}, arrivals)
		stored = err == nil && results[0] == StoredDead

		return err
	})
	if !stored {
		return false, err
	}

	return true, c.write(ctx, func(ctx context.Context, tx *Tx) error {
		if err := c.db.Ledger.MarkExhausted(ctx, tx, c.event.Key, attempts); err != nil {
			return err
		}

		return c.db.Ledger.DeleteSteps(ctx, tx, c.event.Key, attemptStepPrefix+"%")
	})
}

func (c AttemptCounter) write(ctx context.Context, fn func(ctx context.Context, tx *Tx) error) error {
	return c.hold(ctx, func(ctx context.Context) error {
		return c.db.Write(ctx, func(tx *Tx) error { return fn(ctx, tx) })
	})
}

// hold repeats work during an outage. The end of ctx stops the waiting, but not the work.
func (c AttemptCounter) hold(ctx context.Context, work func(ctx context.Context) error) error {
	return c.db.Outages.Hold(ctx, func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepTimeout)
		defer cancel()

		return work(ctx)
	})
}
