package properties_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// event is an id and a consumer, both by their index.
type event struct {
	consumer, id int
}

// outcome says how a handler ends.
type outcome int

const (
	succeeds outcome = iota
	returnsOutputs
	ignoresCancellation
	undoesSavepoint
	writesLate
	unlocks
	commitsItself // the last of those that leave an effect
	rollsBackItself
	fails
	failsWithOutputs
	panics
	skips
	nacks
	obeysCancellation
	swallowsSQLError
	failsAndWritesLate
	dropsContext
	outcomes
)

func (o outcome) String() string {
	return [...]string{
		"succeeds", "returns outputs", "ignores cancellation", "undoes a savepoint", "writes late", "unlocks", "commits itself",
		"rolls back itself", "fails", "fails with outputs", "panics", "skips", "nacks", "obeys cancellation", "swallows an SQL error",
		"fails and writes late", "drops its context",
	}[o]
}

func (o outcome) leavesEffect() bool { return o <= commitsItself }

var errHandler = errors.New("the handler failed")

// delivery is a message, and what happened to it.
type delivery struct {
	event   event
	process int
	outcome outcome
	attempt string

	runs      int // of the handler
	committed int // successful commits by the handler itself
	made      []string
	returned  []string
	err       error
	panicked  any

	goroutines sync.WaitGroup // of the handler
}

func (d *delivery) String() string {
	return fmt.Sprintf("{%s: process %d, consumer %d, event %d, handler %s: %d runs, %d commits, outputs %d, error %v, panic %v}",
		d.attempt, d.process, d.event.consumer, d.event.id, d.outcome, d.runs, d.committed, len(d.returned), d.err, d.panicked)
}

func (d *delivery) run(m *machine) {
	defer d.goroutines.Wait()
	defer func() { d.panicked = recover() }()

	msg := message.NewMessage(m.ids[d.event.id], nil)
	msg.Metadata.Set("consumer", consumers[d.event.consumer])

	if d.outcome == ignoresCancellation || d.outcome == obeysCancellation {
		// A middleware cancels, behind the plugin. A subscriber's cancellation has a grace period, and is in the model of
		// storing/combinations.
		ctx, cancel := context.WithCancel(context.WithValue(msg.Context(), msgstate.OutermostKey{}, msg.Context()))
		cancel()
		msg.SetContext(ctx)
	}

	out, err := m.processes[d.process].Middleware(func(msg *message.Message) ([]*message.Message, error) {
		d.runs++

		return d.handle(m, msg)
	})(msg)
	d.returned, d.err = running.UUIDs(out), err
}

func (d *delivery) handle(m *machine, msg *message.Message) ([]*message.Message, error) {
	ctx, db := msg.Context(), m.processes[d.process].DB()

	tx, ok := inbox.TxFromContext(ctx)
	if !ok {
		return nil, errors.New("no transaction")
	}

	if _, err := tx.Exec(m.insert, d.effect()); err != nil {
		return nil, err
	}

	inbox.AfterCommit(ctx, func(context.Context) { d.committed++ })

	out := []*message.Message{message.NewMessage(watermill.NewUUID(), nil), message.NewMessage(watermill.NewUUID(), []byte("x"))}

	switch d.outcome {
	case returnsOutputs:
		d.made = running.UUIDs(out)

		return out, nil
	case undoesSavepoint:
		err := inbox.InTx(ctx, func(tx *sql.Tx) error {
			_, err := tx.Exec(m.insert, d.effect()+" undone")

			return errors.Join(err, errHandler)
		})
		if !errors.Is(err, errHandler) {
			return nil, fmt.Errorf("InTx: %w", err)
		}
	case writesLate, failsAndWritesLate:
		returned := make(chan struct{})
		defer close(returned)

		d.goroutines.Go(func() {
			<-returned

			_, _ = db.ExecContext(context.WithoutCancel(ctx), m.insert, d.secondEffect()) // the model checks the row
		})

		if d.outcome == failsAndWritesLate {
			return nil, errHandler
		}
	case unlocks:
		return nil, d.writeUnderLock(ctx, m, db)
	case dropsContext:
		_, _ = db.ExecContext(context.Background(), m.insert, d.effect()+" on the pool")
	case commitsItself:
		err := tx.Commit()
		if err == nil {
			d.committed++
		}

		return nil, err
	case rollsBackItself:
		return nil, tx.Rollback()
	case fails:
		return nil, fmt.Errorf("wrapped: %w", errHandler)
	case failsWithOutputs:
		return out, errHandler
	case panics:
		panic(errHandler)
	case skips:
		return out, fmt.Errorf("not for me: %w", inbox.ErrSkip)
	case nacks:
		msg.Nack()
	case obeysCancellation:
		return nil, ctx.Err()
	case swallowsSQLError:
		_, _ = tx.Exec("SELECT 1/0")
	}

	return nil, nil
}

// writeUnderLock releases a session lock after a write, and fails unless the lock lasts.
func (d *delivery) writeUnderLock(ctx context.Context, m *machine, db *sql.DB) error {
	lock, isFree := rand.Int64(), false

	_, lockErr := db.ExecContext(ctx, "SELECT pg_advisory_lock($1)", lock)
	_, writeErr := db.ExecContext(ctx, m.insert, d.secondEffect())
	_, unlockErr := db.ExecContext(ctx, "SELECT pg_advisory_unlock($1)", lock)

	err := errors.Join(lockErr, writeErr, unlockErr, m.db.QueryRow("SELECT pg_try_advisory_xact_lock($1)", lock).Scan(&isFree))
	if err == nil && isFree {
		return errors.New("the lock has ended before the commit")
	}

	return err
}

// secondEffect returns the second row of the outcomes writesLate and unlocks.
func (d *delivery) secondEffect() string { return d.effect() + " again" }

// effect returns what the handler writes.
func (d *delivery) effect() string {
	return fmt.Sprintf("%s %d %s", consumers[d.event.consumer], d.event.id, d.attempt)
}
