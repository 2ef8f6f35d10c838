package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

var (
	errHandler = errors.New("out of stock")

	leased   = attempt.Claim{Kind: attempt.Leased}
	unstored = attempt.Claim{Kind: attempt.Unstored}
)

func TestDecide(t *testing.T) {
	t.Parallel()

	var (
		ack, nack   = answer{Acked: true}, answer{}
		last        = attempt.Claim{Kind: attempt.Leased, Retries: 2}
		unpublished = attempt.Claim{Kind: attempt.Leased, Retries: 2, Unpublished: true}
		refused     = attempt.Claim{Kind: attempt.Leased, Retries: 2, Unpublished: true, WasRejected: true}
		reject      = attempt.CallState{Verdict: attempt.Verdict{Reject: true}}
	)

	for name, c := range map[string]struct {
		state   attempt.State
		answer  answer
		action  action
		outcome queue.Outcome
		forgets bool
	}{
		"a fresh success":                     {attempt.State{Stage: attempt.Processed, Claim: unstored}, ack, ackBroker, queue.Done, false},
		"an occupied message, which is acked": {attempt.State{Claim: unstored, Occupied: true}, ack, storeBehindKey, queue.Returned, false},
		"a fresh failure":                     {attempt.State{Claim: unstored}, nack, storeFailed, queue.Retry, false},
		"a fresh message at shutdown":         {attempt.State{Claim: unstored}, answer{Interrupted: true, TakenBack: true}, nackBroker, queue.Returned, false},
		"a fresh message past a deadline":     {attempt.State{Claim: unstored}, answer{Interrupted: true}, storeFailed, queue.Returned, false},
		"a real failure at shutdown":          {attempt.State{Claim: unstored}, answer{TakenBack: true}, storeFailed, queue.Retry, false},
		"a fresh message at a breaker":        {attempt.State{Claim: unstored, Err: gobreaker.ErrOpenState}, answer{Excused: true}, awaitBreaker, queue.Postponed, false},
		"a stored message at a breaker":       {attempt.State{Claim: last, Err: gobreaker.ErrOpenState}, answer{Excused: true}, writeOutcome, queue.Postponed, false},
		"a stored failure":                    {attempt.State{Claim: leased}, nack, writeOutcome, queue.Retry, false},
		"the last failure":                    {attempt.State{Claim: last}, nack, writeOutcome, queue.Dead, false},
		"an outage in the last attempt":       {attempt.State{Claim: last}, answer{Excused: true}, writeOutcome, queue.Postponed, false},
		"a lost lease":                        {attempt.State{Stage: attempt.Lost, Claim: last}, nack, writeOutcome, queue.Returned, false},
		"a rejection":                         {attempt.State{Claim: leased, Call: reject}, nack, writeOutcome, queue.Rejected, false},
		"a rejection that is acked":           {attempt.State{Claim: leased, Call: reject}, ack, writeOutcome, queue.Done, false},
		"a poison queue":                      {attempt.State{Claim: leased, Call: attempt.CallState{Failed: true}}, ack, writeOutcome, queue.Done, true},
		"a nack after the commit":             {attempt.State{Stage: attempt.Processed, Claim: last}, nack, writeOutcome, queue.Done, false},
		"a nack after a skip":                 {attempt.State{Stage: attempt.Skipped, Claim: last}, nack, writeOutcome, queue.Done, false},
		"outputs that fail":                   {attempt.State{Stage: attempt.Publishing, Claim: last}, nack, writeOutcome, queue.Retry, false},
		"outputs that fail again":             {attempt.State{Stage: attempt.Processed, Claim: unpublished}, nack, writeOutcome, queue.Retry, false},
		"outputs that are refused again":      {attempt.State{Stage: attempt.Processed, Claim: refused, Err: publish.ErrRejected}, nack, writeOutcome, queue.Undeliverable, false},
		"a refusal after an outage":           {attempt.State{Stage: attempt.Processed, Claim: unpublished, Err: publish.ErrRejected}, nack, writeOutcome, queue.Retry, false},
		"an outage after a refusal":           {attempt.State{Stage: attempt.Processed, Claim: refused, Err: errHandler}, nack, writeOutcome, queue.Retry, false},
		"a handler that committed a part":     {attempt.State{Claim: leased, Partial: errHandler}, ack, writeOutcome, queue.Rejected, false},
		"kept messages that fail":             {attempt.State{Stage: attempt.Publishing, Claim: last, Unsent: true}, ack, writeOutcome, queue.Retry, false},
	} {
		got := decide(c.state, c.answer, 3)
		if got.action != c.action || got.Outcome != c.outcome || got.Forgets != c.forgets {
			t.Errorf("%s: got %+v, want action %d, outcome %q, forgets %t", name, got, c.action, c.outcome, c.forgets)
		}
	}
}

func TestDecidePostponesByTheRequestedDelayUnlessTheHandlerTimedOut(t *testing.T) {
	t.Parallel()

	s := attempt.State{Claim: leased, Err: errHandler, Reported: true, Call: attempt.CallState{Verdict: attempt.Verdict{Postpone: true, Delay: time.Minute}}}

	if got := decide(s, answer{}, 1); got.Outcome != queue.Postponed || got.Delay != time.Minute {
		t.Errorf("after RetryAfter: %+v", got)
	}

	got := decide(s, answer{Acked: true, Interrupted: true, Timeout: context.DeadlineExceeded}, 1)
	if got.Outcome != queue.Dead || got.reported || !errors.Is(got.err, context.DeadlineExceeded) {
		t.Errorf("after a timeout: %+v", got)
	}
}
