package attempt

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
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
		outcome store.Outcome
		forgets bool
	}{
		"a fresh success":                 {State{Stage: Processed, Claim: unstored}, ack, Ack, store.Done, false},
		"a held message, which is acked":  {State{Claim: unstored, Held: true}, ack, Enqueue, store.Returned, false},
		"a fresh failure":                 {State{Claim: unstored}, nack, Store, store.Retry, false},
		"a fresh message at shutdown":     {State{Claim: unstored}, Answer{Interrupted: true, TakenBack: true}, Nack, store.Returned, false},
		"a fresh message past a deadline": {State{Claim: unstored}, Answer{Interrupted: true}, Store, store.Returned, false},
		"a real failure at shutdown":      {State{Claim: unstored}, Answer{TakenBack: true}, Store, store.Retry, false},
		"a fresh message at a breaker":    {State{Claim: unstored, Err: gobreaker.ErrOpenState}, Answer{Excused: true}, Wait, store.Postponed, false},
		"a stored message at a breaker":   {State{Claim: last, Err: gobreaker.ErrOpenState}, Answer{Excused: true}, Complete, store.Postponed, false},
		"a stored failure":                {State{Claim: leased}, nack, Complete, store.Retry, false},
		"the last failure":                {State{Claim: last}, nack, Complete, store.Dead, false},
		"an outage in the last attempt":   {State{Claim: last}, Answer{Excused: true}, Complete, store.Postponed, false},
		"a lost lease":                    {State{Stage: Lost, Claim: last}, nack, Complete, store.Returned, false},
		"a rejection":                     {State{Claim: leased, Call: reject}, nack, Complete, store.Rejected, false},
		"a rejection that is acked":       {State{Claim: leased, Call: reject}, ack, Complete, store.Done, false},
		"a poison queue":                  {State{Claim: leased, Call: Call{Failed: true}}, ack, Complete, store.Done, true},
		"a nack after the commit":         {State{Stage: Processed, Claim: last}, nack, Complete, store.Done, false},
		"a nack after a skip":             {State{Stage: Skipped, Claim: last}, nack, Complete, store.Done, false},
		"outputs that fail":               {State{Stage: Publishing, Claim: last}, nack, Complete, store.Retry, false},
		"outputs that fail again":         {State{Stage: Processed, Claim: unpublished}, nack, Complete, store.Retry, false},
		"outputs that are refused again":  {State{Stage: Processed, Claim: refused, Err: publish.ErrRefused}, nack, Complete, store.Undeliverable, false},
		"a refusal after an outage":       {State{Stage: Processed, Claim: unpublished, Err: publish.ErrRefused}, nack, Complete, store.Retry, false},
		"an outage after a refusal":       {State{Stage: Processed, Claim: refused, Err: errHandler}, nack, Complete, store.Retry, false},
		"a handler that committed a part": {State{Claim: leased, Partial: errHandler}, ack, Complete, store.Rejected, false},
		"kept messages that fail":         {State{Stage: Publishing, Claim: last, Unsent: true}, ack, Complete, store.Retry, false},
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

	if got := Decide(s, Answer{}, Policy{MaxAttempts: 1}); got.Outcome != store.Postponed || got.Delay != time.Minute {
		t.Errorf("after RetryAfter: %+v", got)
	}

	got := Decide(s, Answer{Acked: true, Interrupted: true, Timeout: context.DeadlineExceeded}, Policy{MaxAttempts: 1})
	if got.Outcome != store.Dead || got.Reported || !errors.Is(got.Err, context.DeadlineExceeded) {
		t.Errorf("after a timeout: %+v", got)
	}
}
