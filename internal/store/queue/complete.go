package queue

import (
	"context"
	"maps"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Completion is the end of one lease.
type Completion struct {
	store.Token
	OrderingKey store.OrderingKey
	Seq         int64 // see Leased.Seq
	Outcome     Outcome
	Delay       time.Duration // until the message is due again
	Planned     bool          // with Postponed: the message ages only from the end of Delay, like a delayed message
	Err         string        // becomes the message's last error
	History     HistoryWrite  // zero if there is nothing to record
	Blocks      bool          // as a dead letter, the message blocks its ordering key
	BlockedName string        // the printable ordering key that it blocks, or ""
	Published   bool          // the event's outputs are published, so they can be deleted
	Forgets     bool          // with Done: a failure was acked, so delete the record too, unless it is processed
	PoisonCopy  *PoisonCopy   // saved if the message becomes a dead letter; may be nil
}

// Outcome is what happens to a leased message at the end of its lease.
type Outcome string

// The outcomes. The SQL uses these texts.
const (
	Done      Outcome = "done"      // processed, or skipped
	Retry     Outcome = "retry"     // due again after a delay
	Dead      Outcome = "dead"      // a dead letter, out of attempts
	Rejected  Outcome = "rejected"  // a dead letter, whatever attempts it has left
	Exhausted Outcome = "exhausted" // a dead letter; this attempt does not count
	Postponed Outcome = "postponed" // due again after a delay; this attempt does not count
	Returned  Outcome = "returned"  // due now; this attempt does not count

	// Undeliverable makes a dead letter of a processed event whose outputs the broker rejects. For a processed event,
	// the engines treat every other outcome but Done as Retry.
	Undeliverable Outcome = "undeliverable"
)

// IsDead reports whether the message becomes a dead letter.
func (o Outcome) IsDead() bool {
	return o == Dead || o == Rejected || o == Exhausted || o == Undeliverable
}

// Complete ends leases, and returns the keys of the messages that the owner still had. In one transaction, it locks the
// ordering keys, deletes the messages that are [Done], releases the other messages, and makes the next message of each
// ordering key due.
func (q *Queue) Complete(ctx context.Context, completions []Completion) (owned store.Keys, err error) {
	err = q.writeOrdered(ctx, func(tx *store.Tx, active activeSeqs) error {
		for _, c := range completions {
			if c.OrderingKey != 0 {
				active[c.OrderingKey] = max(active[c.OrderingKey], c.Seq)
			}
		}

		groups := groupCompletions(completions)

		order, err := q.lockOrderingKeys(ctx, tx, groups.order)
		if err != nil {
			return err
		}

		// If the answer to a handler's commit was lost, that commit may still be running. Lock waits for it.
		if len(groups.dependOnCommit) > 0 {
			if _, err := q.statements.Lock(ctx, tx, groups.dependOnCommit); err != nil {
				return err
			}
		}

		owned = make(store.Keys, len(completions))

		if len(groups.done) > 0 {
			if err := q.finish(ctx, tx, groups, owned); err != nil {
				return err
			}
		}

		if len(groups.staying) > 0 {
			released, err := q.release(ctx, tx, groups.staying)
			if err != nil {
				return err
			}

			maps.Copy(owned, released)

			if err := q.yieldToRequeued(ctx, tx, groups.staying, released); err != nil {
				return err
			}
		}

		return q.makeNextDue(ctx, tx, order, active)
	})

	return owned, err
}

// completionGroups has the completions of one transaction, grouped by the statements that they need.
type completionGroups struct {
	order          []store.OrderingKey // the ordering key of each completion
	dependOnCommit []store.Token       // the messages whose fate depends on whether their events are processed

	done      []store.Token  // the messages that leave the table
	published []identity.Key // the part of done whose outputs are deleted
	forgotten []identity.Key // the part of done whose records are deleted, see Completion.Forgets

	staying []Completion // the messages that stay in the table, for a retry or as dead letters
}

func groupCompletions(completions []Completion) (g completionGroups) {
	for _, c := range completions {
		g.order = append(g.order, c.OrderingKey)

		if c.Forgets || c.Outcome.IsDead() {
			g.dependOnCommit = append(g.dependOnCommit, c.Token)
		}

		if c.Outcome != Done {
			g.staying = append(g.staying, c)

			continue
		}

		g.done = append(g.done, c.Token)

		if c.Published {
			g.published = append(g.published, c.Key)
		}

		if c.Forgets {
			g.forgotten = append(g.forgotten, c.Key)
		}
	}

	return g
}

// finish deletes the messages that are done, and adds the keys whose tokens were still valid to owned.
func (q *Queue) finish(ctx context.Context, tx *store.Tx, groups completionGroups, owned store.Keys) (err error) {
	// An event must not be forgotten if its handler has committed, although the commit's answer was lost. Look for such
	// events now, because Finish records all events as processed.
	var committed store.Sightings

	if len(groups.forgotten) > 0 {
		committed, err = q.db.Ledger.Processed(ctx, tx, groups.forgotten)
		if err != nil {
			return err
		}
	}

	finished, err := q.statements.Finish(ctx, tx, groups.done, groups.published)
	if err != nil {
		return err
	}

	maps.Copy(owned, finished)

	for _, key := range groups.forgotten {
		const withSteps = false // the next delivery needs the saved results of inbox.Once

		isProcessed := committed[key].Matches
		if owned[key] && !isProcessed {
			if _, err := q.statements.Forget(ctx, tx, key, withSteps); err != nil {
				return err
			}
		}
	}

	return nil
}

// release ends the leases of messages that stay in the table, and returns the keys whose tokens were still valid.
func (q *Queue) release(ctx context.Context, tx *store.Tx, completions []Completion) (store.Keys, error) {
	released, err := q.statements.Release(ctx, tx, completions)
	if err != nil {
		return nil, err
	}

	if err := q.saveReleasedCopies(ctx, tx, completions, released); err != nil {
		return nil, err
	}

	var (
		histories []HistoryWrite
		blocking  []identity.Key
	)

	for _, c := range completions {
		if released[c.Key] && len(c.History.Records) > 0 {
			histories = append(histories, c.History)
		}

		if released[c.Key] && c.Blocks && c.Outcome.IsDead() {
			blocking = append(blocking, c.Key)

			if err := q.keepBlockedName(ctx, tx, c); err != nil {
				return nil, err
			}
		}
	}

	if len(blocking) > 0 {
		if err := q.statements.Block(ctx, tx, blocking); err != nil {
			return nil, err
		}
	}

	return released, q.writeHistories(ctx, tx, histories)
}

func (q *Queue) keepBlockedName(ctx context.Context, tx *store.Tx, c Completion) error {
	if c.BlockedName == "" {
		return nil
	}

	return q.db.Ledger.KeepStep(ctx, tx, c.Key, OrderingKeyStep, []byte(c.BlockedName))
}

// OrderingKeyStep names the step whose result is the printable ordering key that an event has blocked as a dead letter.
// The tab keeps the name apart from the printable names of handlers' steps.
const OrderingKeyStep = "\tordering key"

// yieldToRequeued makes the ordered messages that will be retried wait instead of being due. While such a message was
// leased, an operator may have requeued an earlier message of its ordering key, which must go first. If there is no
// such message, makeNextDue makes the retried message due again, with the rest of its delay.
func (q *Queue) yieldToRequeued(
	ctx context.Context, tx *store.Tx, completions []Completion, released store.Keys,
) error {
	var (
		order  []store.OrderingKey
		bounds []int64
	)

	for _, c := range completions {
		if c.OrderingKey != 0 && released[c.Key] && (c.Outcome == Retry || c.Outcome == Postponed) {
			order = append(order, c.OrderingKey)
			bounds = append(bounds, c.Seq)
		}
	}

	if len(order) == 0 {
		return nil
	}

	return q.statements.MakeNotDue(ctx, tx, order, bounds)
}
