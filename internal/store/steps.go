package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// StepKeeper saves the result of a step, which is a call of inbox.Once. Unless it has reserved a connection, Keep takes
// a connection from the pool.
type StepKeeper struct {
	db   *DB
	conn *sqlx.Conn
}

// StepKeeper returns a StepKeeper. If the caller is in a transaction, it reserves a second connection now, so that Keep
// need not wait for the pool.
func (db *DB) StepKeeper(ctx context.Context, inTx bool) (*StepKeeper, error) {
	if !inTx {
		return &StepKeeper{db: db}, nil
	}

	if db.Engine.OneWriter() {
		return nil, fmt.Errorf("the middleware's transaction blocks other writers on %s: "+
			"use Inbox.Subscriber without Inbox.Middleware, and call Once outside transactions", db.Engine.Name())
	}

	tooFew := errors.New("the pool has no second connection to save the result: " +
		"allow two connections per running handler (SetMaxOpenConns)")
	if db.Pool.Stats().MaxOpenConnections == 1 {
		return nil, tooFew
	}

	ctx, cancel := context.WithTimeoutCause(ctx, db.Timing.Reserve, tooFew)
	defer cancel()

	conn, err := db.connect(ctx)
	if err != nil && context.Cause(ctx) != nil {
		err = context.Cause(ctx)
	}

	return &StepKeeper{db, conn}, err
}

// keepTimeout limits an attempt to keep a result, in case the server does not answer.
const keepTimeout = 30 * time.Second

// Keep saves a step's result, as [DB.KeepStep] does. If the caller is in a transaction, Keep gives up after Timing.Step
// and returns [ErrStepTimeout].
func (k *StepKeeper) Keep(ctx context.Context, event Event, step Step, unleased bool) error {
	if k.conn == nil {
		return k.db.KeepStep(ctx, event, step, unleased)
	}

	return k.db.limitStep(ctx, func(ctx context.Context) error {
		err := k.runOnConn(ctx, Limits{Writes: true, ShardKey: event.ShardKey}, func(tx *Tx) error {
			return tx.keepUnlessFinished(ctx, event, step, unleased)
		})
		if err == nil || ctx.Err() != nil {
			return err
		}

		// The attempt on the reserved connection has failed, so try again with a connection from the pool.
		return k.db.KeepStep(ctx, event, step, unleased)
	})
}

// KeepStep keeps the result of a step, unless the event is finished: no attempt would read the result, and the event
// may have been erased. A caller that may have outlived its lease sets unleased, so that KeepStep waits for a
// concurrent erasure. KeepStep also waits for locks and for the end of an outage, so a caller that is in a transaction
// must limit ctx.
func (db *DB) KeepStep(ctx context.Context, event Event, step Step, unleased bool) error {
	return db.Outages.For(event.ShardKey).Hold(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, keepTimeout)
		defer cancel()

		return db.Within(ctx, Limits{ShardKey: event.ShardKey}, func(tx *Tx) error {
			return tx.keepUnlessFinished(ctx, event, step, unleased)
		})
	})
}

func (tx *Tx) keepUnlessFinished(ctx context.Context, event Event, step Step, unleased bool) error {
	if finished, err := tx.isFinished(ctx, event, unleased); finished || err != nil {
		return err
	}

	return tx.db.Ledger.KeepStep(ctx, tx, event.Key, step.Name, append([]byte{}, step.Result...)) // never NULL
}

// ErrStepTimeout means that work beside a handler's open transaction has exceeded Timing.Step or a timeout of the
// server.
var ErrStepTimeout = errors.New("the second connection did not finish in time, " +
	"and may be waiting for a lock of the handler's transaction")

// limitStep limits work to Timing.Step, for a caller that is in a transaction. If the work waits for that transaction,
// directly or behind a third session, no server sees the deadlock.
func (db *DB) limitStep(ctx context.Context, work func(ctx context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, db.Timing.Step)
	defer cancel()

	err := work(limited)
	if err == nil || ctx.Err() != nil {
		return err
	}

	if meaning := db.Engine.ClassifyError(err); limited.Err() != nil || meaning == Locked || meaning == Canceled {
		return fmt.Errorf("%w: %w", ErrStepTimeout, err)
	}

	return err
}

// isFinished reports whether an event is processed and has no stored message.
func (tx *Tx) isFinished(ctx context.Context, event Event, lockMessage bool) (bool, error) {
	if stored, err := tx.db.Ledger.HasMessage(ctx, tx, event.Key, lockMessage); stored || err != nil {
		return false, err
	}

	record, err := tx.db.Ledger.Record(ctx, tx, event.Key, false)

	return record.Processed, err
}

// runOnConn runs a transaction on the reserved connection, and then returns the connection to the pool.
func (k *StepKeeper) runOnConn(ctx context.Context, l Limits, fn func(tx *Tx) error) error {
	conn := k.conn
	k.conn = nil

	tx, err := k.db.beginOn(ctx, conn, "", readCommitted, &l)
	if err != nil {
		return err
	}

	return tx.runAndEnd(ctx, fn)
}

// Close returns the connection if it was not needed.
func (k *StepKeeper) Close() {
	if k.conn != nil {
		_ = k.conn.Close()
	}
}

// ReadSteps returns the kept results of an event, in a transaction of its own. It waits for the end of an outage.
func (db *DB) ReadSteps(ctx context.Context, event Event) ([]Step, error) {
	return queryEvent(ctx, db, event, func(tx *Tx) ([]Step, error) { return db.Ledger.Steps(ctx, tx, event.Key) })
}

// ReadStepsBeside returns the kept results of an event to a caller that is in a transaction. Like a [StepKeeper], it
// needs a second connection. A read in the caller's transaction would make MySQL take the snapshot before the step
// runs. At SERIALIZABLE, that read would also lock the index gap into which Keep has to insert.
func (db *DB) ReadStepsBeside(ctx context.Context, event Event) (kept []Step, err error) {
	keeper, err := db.StepKeeper(ctx, true)
	if err != nil {
		return nil, err
	}

	err = db.limitStep(ctx, func(ctx context.Context) error {
		return keeper.runOnConn(ctx, Limits{ShardKey: event.ShardKey}, func(tx *Tx) (err error) {
			kept, err = db.Ledger.Steps(ctx, tx, event.Key)

			return err
		})
	})

	return kept, err
}

// A link is a row in the table of steps whose result is another key under which data of the event is stored. Erasing a
// key follows its links. The step's name has the prefix, the other key and the relation. These names are stored data,
// and earlier versions recognise a link by the prefix alone.
//
// The tab keeps the names apart from the printable names of handlers' steps.
const linkPrefix = "\tsame event as "

// Relation says what the other key of a link is.
type Relation string

// The relations.
const (
	// Alias connects the generated key of a dead letter without an id with the key that it gets when its id is found.
	Alias Relation = ""
	// CurrentIdentity marks a placeholder: a record that only makes processes which still use the former identity skip
	// an event, see inbox.WithFormerIdentity.
	CurrentIdentity Relation = " (current identity)"
	// FormerIdentity leads to such a record, which may have a copy of the event's outputs.
	FormerIdentity Relation = " (former identity)"
	// Collision leads to the dead letter of a duplicate with another payload, see inbox.WithCollisionDeadLetters.
	Collision Relation = " (collision)"
	// PoisonCopy leads to the record that keeps a dead letter's copy until it is published, see inbox.WithPoisonQueue.
	PoisonCopy Relation = " (poison copy)"
)

// Link points from the key under which it is stored to another key of the same event.
type Link struct {
	To       identity.Key
	Relation Relation
}

func (l Link) stepName() string { return linkPrefix + l.To.Hex() + string(l.Relation) }

// IsLink reports whether the step is a [Link].
func (s Step) IsLink() bool { return strings.HasPrefix(s.Name, linkPrefix) }

func linksIn(steps []Step) (links []Link) {
	for _, s := range steps {
		if s.IsLink() && len(s.Result) == len(identity.Key{}) {
			to := identity.Key(s.Result)
			links = append(links, Link{to, Relation(strings.TrimPrefix(s.Name, linkPrefix+to.Hex()))})
		}
	}

	return links
}

// KeepLink records a link. It can be repeated.
func (tx *Tx) KeepLink(ctx context.Context, from identity.Key, l Link) error {
	return tx.db.Ledger.KeepStep(ctx, tx, from, l.stepName(), l.To[:])
}

// ReadLinks returns the links from a key.
func (tx *Tx) ReadLinks(ctx context.Context, from identity.Key) ([]Link, error) {
	steps, err := tx.db.Ledger.Steps(ctx, tx, from)

	return linksIn(steps), err
}

// LinkEvents records that two keys stand for the same event, so that erasing either erases both. It can be repeated.
func (db *DB) LinkEvents(ctx context.Context, a, b Event) error {
	link := func(from, to Event) error { // they may be on different shards
		return db.Within(ctx, Limits{ShardKey: from.ShardKey}, func(tx *Tx) error {
			return tx.KeepLink(ctx, from.Key, Link{to.Key, Alias})
		})
	}

	if err := link(a, b); err != nil {
		return err
	}

	return link(b, a)
}

// While a service changes the identity of its events (inbox.WithFormerIdentity), "old" processes still use the former
// identity, and "new" processes use the current identity. The record under a former identity has one of two meanings:
//
//   - An old process has written it. It has handled or stored the event, so the event is a duplicate.
//   - A new process has written it, with a link of the relation [CurrentIdentity]. Such a placeholder makes old
//     processes skip the event, and means nothing to new processes: several events may have the same former identity.

// MarkFormer turns the record of an event's former identity into a placeholder. The transaction must have claimed that
// record.
func (tx *Tx) MarkFormer(ctx context.Context, e Event) error {
	return tx.KeepLink(ctx, e.Former.Key, Link{e.Key, CurrentIdentity})
}

// PlaceholderOf reports whether a record is a placeholder, and returns the key of the event that has written it.
func (tx *Tx) PlaceholderOf(ctx context.Context, former identity.Key) (current identity.Key, ok bool, err error) {
	links, err := tx.ReadLinks(ctx, former)
	for _, l := range links {
		if l.Relation == CurrentIdentity {
			return l.To, true, err
		}
	}

	return current, false, err
}

// MarkProcessed claims events in one of the inbox's own transactions, and returns the keys of the new events. The list
// may be in any order, and may contain an event twice.
func (tx *Tx) MarkProcessed(ctx context.Context, events []Event) (Keys, error) {
	if len(events) == 0 {
		return Keys{}, nil
	}

	events = slices.SortedFunc(slices.Values(events), CompareKeys)
	events = slices.CompactFunc(events, func(a, b Event) bool { return a.Key == b.Key })
	tx.Batch = true

	return tx.db.Ledger.ClaimBatch(ctx, tx, events)
}

// CompareKeys orders events by key.
func CompareKeys(a, b Event) int { return a.Key.Compare(b.Key) }
