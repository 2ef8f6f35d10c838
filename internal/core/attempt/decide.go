package attempt

import (
	"cmp"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Answer is how the router has ended an attempt, and in which circumstances.
type Answer struct {
	Acked       bool
	Timeout     error // set if the handler has used up its time, which overrides all that it has said
	Interrupted bool  // the message's context had ended before the answer
	TakenBack   bool  // the subscription is ending, or the broker's subscriber wants the message back
	Excused     bool  // the infrastructure has caused the error
}

// Policy is the subscriber's setting for failed messages.
type Policy struct {
	MaxAttempts int
}

// JudgePublishing returns the outcome of a processed event whose outputs could not be published. An outage never makes a dead
// letter, although it counts attempts. Nor does a single refusal after an outage: Kafka refuses all records of a batch together.
func (p Policy) JudgePublishing(claim Claim, err error) queue.Outcome {
	if errors.Is(err, publish.ErrRefused) && claim.Number() >= p.MaxAttempts && (claim.Retries == 0 || claim.WasRefused) {
		return queue.Undeliverable
	}

	return queue.Retry
}

var errNotPublished = errors.New("inbox: the router did not publish the returned messages, and its log says why; " +
	"to see the error here, give the handler a publisher from Inbox.Publisher")

// Action is the next step for a message after its attempt.
type Action uint8

// The actions after an attempt.
const (
	Complete Action = iota // write the outcome to the stored message
	Ack                    // ack the broker's message, which needs no storing
	Nack                   // return the message to the broker
	Store                  // store the broker's message, write the outcome, and ack
	Enqueue                // store the broker's message behind the messages of its ordering key, and ack
	Wait                   // leave the message in the broker, and dispatch it again after a pause
)

// Decision is the outcome of an attempt.
type Decision struct {
	Action  Action
	Outcome queue.Outcome
	Delay   time.Duration // requested by the handler; 0 means the usual backoff
	Forgets bool          // with queue.Done: the handler failed, so the event must not stay on record

	Stage    Stage // that the attempt had reached
	Err      error // the last error, or nil
	Reported bool  // Err has been passed to the Failed hook
}

// Decide returns the outcome of an attempt that has ended in state s.
func Decide(s State, answer Answer, p Policy) Decision {
	if answer.Timeout != nil {
		s.Err, s.Reported, s.Call.Verdict = answer.Timeout, false, Verdict{}
		answer.Acked, answer.Interrupted = false, false
	}

	d := Decision{Stage: s.Stage, Err: s.Err, Reported: s.Reported}
	unpublished, verdict := s.Claim.Unpublished, s.Call.Verdict

	switch {
	case s.Partial != nil: // even after an ack, since the event is neither done nor safe to repeat
		d.Outcome, d.Err = queue.Rejected, s.Partial
	case s.Held && !s.Claim.IsLeased():
		d.Outcome, d.Action = queue.Returned, Enqueue

		return d
	case s.Held:
		d.Outcome = queue.Returned
	case s.Unsent: // even after an ack, which InTx and a poison queue allow
		d.Outcome = p.JudgePublishing(s.Claim, s.Err)
	case answer.Acked && s.Call.Failed && (s.Stage == Handling || s.Stage == Lost) && !unpublished: // as a poison queue does
		d.Outcome, d.Forgets = queue.Done, true
	case answer.Acked, s.Stage == Skipped, s.Stage == Deleted, s.Stage == Processed && !unpublished:
		d.Outcome = queue.Done
	case s.Stage == Publishing, unpublished:
		d.Outcome, d.Err = p.JudgePublishing(s.Claim, s.Err), cmp.Or(s.Err, errNotPublished)
	case verdict.Reject:
		d.Outcome = queue.Rejected
	case verdict.Postpone:
		d.Outcome, d.Delay = queue.Postponed, verdict.Delay
	case answer.Interrupted, s.Stage == Lost: // not the message's fault
		d.Outcome = queue.Returned
	case answer.Excused:
		d.Outcome = queue.Postponed
	case s.Claim.Number() >= p.MaxAttempts:
		d.Outcome = queue.Dead
	default:
		d.Outcome = queue.Retry
	}

	d.Action = chooseAction(s, d.Outcome, answer)

	return d
}

func chooseAction(s State, outcome queue.Outcome, answer Answer) Action {
	switch {
	case s.Claim.IsLeased():
		return Complete
	case outcome == queue.Done:
		return Ack
	case outcome == queue.Returned && answer.TakenBack:
		return Nack
	case outcome == queue.Postponed && store.IsBreakerOpen(s.Err) && !s.Call.Verdict.Postpone:
		return Wait
	default: // also after the broker's ack deadline, which the next delivery would overrun too
		return Store
	}
}
