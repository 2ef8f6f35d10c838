package attempt

import (
	"errors"
	"testing"

	"github.com/watermill-inbox/inbox/internal/store"
)

var (
	errHandler = errors.New("out of stock")

	leased   = Claim{Kind: Leased}
	unstored = Claim{Kind: Unstored}
)

func TestLegalChanges(t *testing.T) {
	t.Parallel()

	reject := Verdict{Reject: true}

	for name, c := range map[string]struct {
		from   State
		change Change
		want   State
	}{
		"a call forgets the previous call": {
			State{Stage: Skipped, Err: errHandler, Call: Call{Failed: true, Deferred: true, Verdict: reject}}, Called{}, State{Err: errHandler},
		},
		"the middleware opens a transaction": {State{Call: Call{Failed: true}}, opened{Middleware}, State{Open: Middleware, UnderMiddleware: true}},
		"InTx keeps the handler's verdict":   {State{Stage: Skipped, Call: Call{Verdict: reject}}, opened{InTx}, State{Open: InTx, Call: Call{Verdict: reject}}},
		"a commit": {
			State{Open: InTx}, closed{Result{Ending: Committed}}, State{Stage: Processed, CommittedBy: InTx, Call: Call{Completed: true}},
		},
		"a commit of outputs": {
			State{Open: Middleware},
			closed{Result{Ending: Committed, Publishes: true}},
			State{Stage: Publishing, CommittedBy: Middleware, Call: Call{Completed: true}},
		},
		"a commit that deletes the message": {
			State{Stage: Deleted, Open: InTx}, closed{Result{Ending: Committed}}, State{Stage: Deleted, CommittedBy: InTx, Call: Call{Completed: true}},
		},
		"a colliding duplicate": {
			State{Open: InTx}, closed{Result{Ending: Known, Collides: true}}, State{Stage: Processed, Collides: true, Call: Call{Completed: true}},
		},
		"a late result leaves the attempt settled": {State{Stage: Settled, Open: InTx}, closed{Result{Ending: Ignored}}, State{Stage: Settled}},
		"ErrSkip in a transaction":                 {State{Open: InTx}, closed{Result{Ending: Ignored}}, State{Stage: Skipped}},
		"a failed predecessor":                     {State{Open: Middleware}, closed{Result{Ending: Refused}}, State{}},
		"a handler can recover from InTx":          {State{Open: InTx}, closed{Result{Err: errHandler}}, State{Err: errHandler}},
		"a rollback fails the middleware's call": {
			State{Open: Middleware}, closed{Result{Err: errHandler}}, State{Err: errHandler, Reported: true, Call: Call{Failed: true}},
		},
		"a deletion":                       {State{Open: InTx, Claim: leased}, Deleting{}, State{Stage: Deleted, Open: InTx, Claim: leased}},
		"a failed deletion":                {State{Stage: Deleted}, DeletionFailed{}, State{}},
		"a verdict keeps the last error":   {State{Err: errHandler}, Judged{Verdict: reject}, State{Err: errHandler, Call: Call{Verdict: reject}}},
		"a held key":                       {State{Claim: unstored}, Held{}, State{Claim: unstored, Held: true}},
		"the message reaches the inbox":    {State{}, Entered{}, State{Entered: true}},
		"a skip":                           {State{}, Skip{}, State{Stage: Skipped}},
		"a skip does not undo a commit":    {State{Stage: Publishing}, Skip{}, State{Stage: Publishing}},
		"storing leases the message":       {State{Claim: unstored}, Stored{Claim: leased}, State{Claim: leased}},
		"a lease ends":                     {State{Claim: leased}, LeaseLost{}, State{Stage: Lost, Claim: leased}},
		"a failed publish":                 {State{Stage: Publishing}, Published{errHandler}, State{Stage: Publishing, Unsent: true, Err: errHandler}},
		"a later publish":                  {State{Unsent: true}, Published{}, State{}},
		"an answer":                        {State{Stage: Lost}, settled{}, State{Stage: Settled}},
		"a deleted message stays deleted":  {State{Stage: Deleted}, settled{}, State{Stage: Deleted}},
		"an inner inbox defers the call":   {State{}, Deferred{}, State{Call: Call{Deferred: true}}},
		"outputs without a publisher drop": {State{Claim: Claim{Unpublished: true}}, OutputsDropped{}, State{Stage: Processed, Claim: Claim{Unpublished: true}}},
	} {
		if got, err := c.change.apply(c.from); err != nil || got != c.want {
			t.Errorf("%s: got %+v and error %v, want %+v", name, got, err, c.want)
		}
	}
}

func TestRefusedChanges_leave_the_state_alone(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		from   State
		change Change
		want   error
	}{
		"InTx in front of a wrapped handler":  {State{Wrapped: true}, opened{InTx}, ErrNotHandler},
		"InTx after the middleware":           {State{UnderMiddleware: true}, opened{InTx}, ErrNotHandler},
		"InTx beside InTx":                    {State{Open: InTx}, opened{InTx}, ErrSecondInTx},
		"InTx after InTx":                     {State{Call: Call{Completed: true}}, opened{InTx}, ErrSecondInTx},
		"the middleware inside InTx":          {State{Open: InTx}, opened{Middleware}, store.ErrInFlight},
		"the middleware after InTx":           {State{CommittedBy: InTx}, opened{Middleware}, ErrPreempted},
		"a result without a transaction":      {State{}, closed{}, ErrIllegal},
		"a deletion without a transaction":    {State{Claim: leased}, Deleting{}, ErrIllegal},
		"a deletion of an unstored message":   {State{Open: InTx, Claim: unstored}, Deleting{}, ErrIllegal},
		"a failed deletion that never began":  {State{}, DeletionFailed{}, ErrIllegal},
		"storing twice":                       {State{Claim: leased}, Stored{Claim: leased}, ErrIllegal},
		"losing a processed event":            {State{Stage: Processed, Claim: leased}, LeaseLost{}, ErrIllegal},
		"losing a lease that does not exist":  {State{Claim: unstored}, LeaseLost{}, ErrIllegal},
		"dropping outputs of a running event": {State{}, OutputsDropped{}, ErrIllegal},
		"a second answer":                     {State{Stage: Settled}, settled{}, ErrIllegal},
	} {
		if got, err := c.change.apply(c.from); !errors.Is(err, c.want) || got != c.from {
			t.Errorf("%s: got %+v and error %v, want error %v", name, got, err, c.want)
		}
	}
}
