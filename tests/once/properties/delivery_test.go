package properties_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// event is an id and a consumer, both by their index.
type event struct {
	consumer, id int
	retryOf      string // the consumer's attempt that has sent the message as a delayed copy, or ""
}

// arrival is a message for a consumer, and the event that the model sees in it.
type arrival struct {
	event   event
	message *message.Message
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
	writesInAStep
	retriesLater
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
	failsAfterAStep
	outcomes
)

func (o outcome) String() string {
	return [...]string{
		"succeeds", "returns outputs", "ignores cancellation", "undoes a savepoint", "writes late", "unlocks", "writes in a step",
		"retries later", "commits itself", "rolls back itself", "fails", "fails with outputs", "panics", "skips", "nacks",
		"obeys cancellation", "swallows an SQL error", "fails and writes late", "drops its context", "fails after a step",
	}[o]
}

func (o outcome) leavesEffect() bool { return o <= commitsItself }

func (o outcome) writesTwice() bool { return o == writesLate || o == unlocks || o == writesInAStep }

// retryOfKey is the metadata from which the model, and not the inbox, learns event.retryOf.
const retryOfKey = "retry_of"

var errHandler = errors.New("the handler failed")

// delivery is a message, and what happened to it.
type delivery struct {
	arrival

	process int
	outcome outcome
	attempt string
	delay   time.Duration // of the outcome retriesLater

	runs      int // of the handler
	committed int // successful commits by the handler itself
	made      []string
	returned  []*message.Message
	err       error
	panicked  any

	goroutines sync.WaitGroup // of the handler
}

func (d *delivery) String() string {
	return fmt.Sprintf("{%s: process %d, event %+v, handler %s: %d runs, %d commits, outputs %d, error %v, panic %v}",
		d.attempt, d.process, d.event, d.outcome, d.runs, d.committed, len(d.returned), d.err, d.panicked)
}

func (d *delivery) run(m *machine) {
	defer d.goroutines.Wait()
	defer func() { d.panicked = recover() }()

	msg := d.message.Copy()
	msg.Metadata.Set("consumer", consumers[d.event.consumer])

	if d.outcome == ignoresCancellation || d.outcome == obeysCancellation {
		// A middleware cancels, behind the plugin. A subscriber's cancellation has a grace period, and is in the model of
		// storing/combinations.
		ctx, cancel := context.WithCancel(context.WithValue(msg.Context(), msgstate.OutermostKey{}, msg.Context()))
		cancel()
		msg.SetContext(ctx)
	}

	d.returned, d.err = m.processes[d.process].Middleware(func(msg *message.Message) ([]*message.Message, error) {
		d.runs++

		return d.handle(m, msg)
	})(msg)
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
	case writesInAStep:
		return nil, d.writeInStep(ctx, m, db)
	case failsAfterAStep:
		return nil, cmp.Or(d.writeInStep(ctx, m, db), errHandler)
	case retriesLater:
		retry := msg.Copy()
		retry.Metadata.Set(retryOfKey, d.attempt)
		delay.Message(retry, delay.For(d.delay))
		d.made = []string{retry.UUID}

		return []*message.Message{retry}, nil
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

// writeInStep writes in a step of Once. If a failed attempt had saved that step, the event would lack the row.
func (d *delivery) writeInStep(ctx context.Context, m *machine, db *sql.DB) error {
	_, err := inbox.Once(ctx, "step", func(ctx context.Context) ([]byte, error) {
		_, err := db.ExecContext(ctx, m.insert, d.secondEffect())

		return nil, err
	})

	return err
}

// retries returns the arrivals of the delayed copy that the middleware has returned, if any. The copy is a new event for
// the consumer that has sent it, and the original event for the other consumer.
func (d *delivery) retries() (arrivals []arrival) {
	if len(d.returned) == 0 || d.returned[0].Metadata[retryOfKey] == "" {
		return nil
	}

	for consumer := range consumers {
		ev := event{consumer: consumer, id: d.event.id}
		if consumer == d.event.consumer {
			ev.retryOf = d.returned[0].Metadata[retryOfKey]
		}

		arrivals = append(arrivals, arrival{ev, d.returned[0]})
	}

	return arrivals
}

// secondEffect returns the second row of the outcomes that write twice.
func (d *delivery) secondEffect() string { return d.effect() + " again" }

// effect returns what the handler writes.
func (d *delivery) effect() string {
	return fmt.Sprintf("%s %d %s", consumers[d.event.consumer], d.event.id, d.attempt)
}
