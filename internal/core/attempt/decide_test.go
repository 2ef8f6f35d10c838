package attempt

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

func TestDecide(t *testing.T) {
	t.Parallel()

	var (
		ack, nack   = Answer{Acked: true}, Answer{}
		last        = Claim{Kind: Leased, Retries: 2}
		unpublished = Claim{Kind: Leased, Retries: 2, Unpublished: true}
		refused     = Claim{Kind: Leased, Retries: 2, Unpublished: true, WasRefused: true}
		reject      = Call{Verdict: Verdict{Reject: true}}
	)

	for name, c := range map[string]struct {
		state   State
		answer  Answer
		action  Action
		outcome queue.Outcome
		forgets bool
	}{
		"a fresh success":                 {State{Stage: Processed, Claim: unstored}, ack, Ack, queue.Done, false},
		"a held message, which is acked":  {State{Claim: unstored, Held: true}, ack, Enqueue, queue.Returned, false},
		"a fresh failure":                 {State{Claim: unstored}, nack, Store, queue.Retry, false},
		"a fresh message at shutdown":     {State{Claim: unstored}, Answer{Interrupted: true, TakenBack: true}, Nack, queue.Returned, false},
		"a fresh message past a deadline": {State{Claim: unstored}, Answer{Interrupted: true}, Store, queue.Returned, false},
		"a real failure at shutdown":      {State{Claim: unstored}, Answer{TakenBack: true}, Store, queue.Retry, false},
		"a fresh message at a breaker":    {State{Claim: unstored, Err: gobreaker.ErrOpenState}, Answer{Excused: true}, Wait, queue.Postponed, false},
		"a stored message at a breaker":   {State{Claim: last, Err: gobreaker.ErrOpenState}, Answer{Excused: true}, Complete, queue.Postponed, false},
		"a stored failure":                {State{Claim: leased}, nack, Complete, queue.Retry, false},
		"the last failure":                {State{Claim: last}, nack, Complete, queue.Dead, false},
		"an outage in the last attempt":   {State{Claim: last}, Answer{Excused: true}, Complete, queue.Postponed, false},
		"a lost lease":                    {State{Stage: Lost, Claim: last}, nack, Complete, queue.Returned, false},
		"a rejection":                     {State{Claim: leased, Call: reject}, nack, Complete, queue.Rejected, false},
		"a rejection that is acked":       {State{Claim: leased, Call: reject}, ack, Complete, queue.Done, false},
		"a poison queue":                  {State{Claim: leased, Call: Call{Failed: true}}, ack, Complete, queue.Done, true},
		"a nack after the commit":         {State{Stage: Processed, Claim: last}, nack, Complete, queue.Done, false},
		"a nack after a skip":             {State{Stage: Skipped, Claim: last}, nack, Complete, queue.Done, false},
		"outputs that fail":               {State{Stage: Publishing, Claim: last}, nack, Complete, queue.Retry, false},
		"outputs that fail again":         {State{Stage: Processed, Claim: unpublished}, nack, Complete, queue.Retry, false},
		"outputs that are refused again":  {State{Stage: Processed, Claim: refused, Err: publish.ErrRefused}, nack, Complete, queue.Undeliverable, false},
		"a refusal after an outage":       {State{Stage: Processed, Claim: unpublished, Err: publish.ErrRefused}, nack, Complete, queue.Retry, false},
		"an outage after a refusal":       {State{Stage: Processed, Claim: refused, Err: errHandler}, nack, Complete, queue.Retry, false},
		"a handler that committed a part": {State{Claim: leased, Partial: errHandler}, ack, Complete, queue.Rejected, false},
		"kept messages that fail":         {State{Stage: Publishing, Claim: last, Unsent: true}, ack, Complete, queue.Retry, false},
	} {
		got := Decide(c.state, c.answer, Policy{MaxAttempts: 3})
		if got.Action != c.action || got.Outcome != c.outcome || got.Forgets != c.forgets {
			t.Errorf("%s: got %+v, want action %d, outcome %q, forgets %t", name, got, c.action, c.outcome, c.forgets)
		}
	}
}

func TestDecide_postpones_by_the_requested_delay_unless_the_handler_timed_out(t *testing.T) {
	t.Parallel()

	s := State{Claim: leased, Err: errHandler, Reported: true, Call: Call{Verdict: Verdict{Postpone: true, Delay: time.Minute}}}

	if got := Decide(s, Answer{}, Policy{MaxAttempts: 1}); got.Outcome != queue.Postponed || got.Delay != time.Minute {
		t.Errorf("after RetryAfter: %+v", got)
	}

	got := Decide(s, Answer{Acked: true, Interrupted: true, Timeout: context.DeadlineExceeded}, Policy{MaxAttempts: 1})
	if got.Outcome != queue.Dead || got.Reported || !errors.Is(got.Err, context.DeadlineExceeded) {
		t.Errorf("after a timeout: %+v", got)
	}
}
