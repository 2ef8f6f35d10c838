package attempt

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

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
		change func(a *Attempt) error
		want   State
	}{
		"a call forgets the previous call": {
			State{Stage: Skipped, Err: errHandler, Call: CallState{Failed: true, Verdict: reject}}, always((*Attempt).NoteCall), State{Err: errHandler},
		},
		"the middleware opens a transaction": {State{Call: CallState{Failed: true}}, opening(Middleware), State{Open: Middleware, UnderMiddleware: true}},
		"InTx keeps the handler's verdict":   {State{Stage: Skipped, Call: CallState{Verdict: reject}}, opening(InTx), State{Open: InTx, Call: CallState{Verdict: reject}}},
		"a commit": {
			State{Open: InTx}, ending(Result{Outcome: Committed}), State{Stage: Processed, CommittedBy: InTx, Call: CallState{Completed: true}},
		},
		"a commit of outputs": {
			State{Open: Middleware},
			ending(Result{Outcome: Committed, Outputs: make([]*message.Message, 1)}),
			State{Stage: Publishing, CommittedBy: Middleware, Call: CallState{Completed: true}},
		},
		"a commit that deletes the message": {
			State{Stage: Deleted, Open: InTx}, ending(Result{Outcome: Committed}), State{Stage: Deleted, CommittedBy: InTx, Call: CallState{Completed: true}},
		},
		"a colliding duplicate": {
			State{Open: InTx}, ending(Result{Outcome: Duplicate, Collides: true}), State{Stage: Processed, Collides: true, Call: CallState{Completed: true}},
		},
		"a late result leaves the attempt settled": {State{Stage: Settled, Open: InTx}, ending(Result{Outcome: Ignored}), State{Stage: Settled}},
		"ErrSkip in a transaction":                 {State{Open: InTx}, ending(Result{Outcome: Ignored}), State{Stage: Skipped}},
		"a failed predecessor":                     {State{Open: Middleware}, ending(Result{Outcome: Refused}), State{}},
		"a handler can recover from InTx":          {State{Open: InTx}, ending(Failure(errHandler)), State{Err: errHandler}},
		"a rollback fails the middleware's call": {
			State{Open: Middleware}, ending(Failure(errHandler)), State{Err: errHandler, Reported: true, Call: CallState{Failed: true}},
		},
		"a deletion":                       {State{Open: InTx, Claim: leased}, (*Attempt).BeginDeletion, State{Stage: Deleted, Open: InTx, Claim: leased}},
		"a failed deletion":                {State{Stage: Deleted}, (*Attempt).UndoDeletion, State{}},
		"a verdict keeps the last error":   {State{Err: errHandler}, always(func(a *Attempt) { a.NoteVerdict(reject, nil) }), State{Err: errHandler, Call: CallState{Verdict: reject}}},
		"an occupied key":                  {State{Open: InTx, Claim: unstored}, ending(Result{Outcome: Occupied}), State{Claim: unstored, Occupied: true}},
		"the message reaches the inbox":    {State{}, always((*Attempt).NoteEntry), State{Entered: true}},
		"a skip":                           {State{}, always((*Attempt).Skip), State{Stage: Skipped}},
		"a skip does not undo a commit":    {State{Stage: Publishing}, always((*Attempt).Skip), State{Stage: Publishing}},
		"storing leases the message":       {State{Claim: unstored}, func(a *Attempt) error { return a.NoteStored(leased, false) }, State{Claim: leased}},
		"a lease ends":                     {State{Claim: leased}, (*Attempt).LoseLease, State{Stage: Lost, Claim: leased}},
		"a failed publish":                 {State{Stage: Publishing}, always(func(a *Attempt) { a.NotePublishing(errHandler) }), State{Stage: Publishing, Unsent: true, Err: errHandler}},
		"a later publish":                  {State{Unsent: true}, always(func(a *Attempt) { a.NotePublishing(nil) }), State{}},
		"an answer":                        {State{Stage: Lost}, settling, State{Stage: Settled}},
		"a deleted message stays deleted":  {State{Stage: Deleted}, settling, State{Stage: Deleted}},
		"outputs without a publisher drop": {State{Claim: Claim{Unpublished: true}}, (*Attempt).DropOutputs, State{Stage: Processed, Claim: Claim{Unpublished: true}}},
	} {
		if got, err := apply(c.from, c.change); err != nil || got != c.want {
			t.Errorf("%s: got %+v and error %v, want %+v", name, got, err, c.want)
		}
	}
}

func TestRefusedChangesLeaveTheStateAlone(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		from   State
		change func(a *Attempt) error
		want   error
	}{
		"InTx in front of a wrapped handler":  {State{Wrapped: true}, opening(InTx), ErrNotHandler},
		"InTx after the middleware":           {State{UnderMiddleware: true}, opening(InTx), ErrNotHandler},
		"InTx beside InTx":                    {State{Open: InTx}, opening(InTx), ErrSecondInTx},
		"InTx after InTx":                     {State{Call: CallState{Completed: true}}, opening(InTx), ErrSecondInTx},
		"the middleware inside InTx":          {State{Open: InTx}, opening(Middleware), store.ErrInFlight},
		"the middleware after InTx":           {State{CommittedBy: InTx}, opening(Middleware), ErrPreempted},
		"a result without a transaction":      {State{}, ending(Failure(errHandler)), ErrIllegal},
		"a deletion without a transaction":    {State{Claim: leased}, (*Attempt).BeginDeletion, ErrIllegal},
		"a deletion of an unstored message":   {State{Open: InTx, Claim: unstored}, (*Attempt).BeginDeletion, ErrIllegal},
		"a failed deletion that never began":  {State{}, (*Attempt).UndoDeletion, ErrIllegal},
		"storing twice":                       {State{Claim: leased}, func(a *Attempt) error { return a.NoteStored(leased, false) }, ErrIllegal},
		"losing a processed event":            {State{Stage: Processed, Claim: leased}, (*Attempt).LoseLease, ErrIllegal},
		"losing a lease that does not exist":  {State{Claim: unstored}, (*Attempt).LoseLease, ErrIllegal},
		"dropping outputs of a running event": {State{}, (*Attempt).DropOutputs, ErrIllegal},
		"a second answer":                     {State{Stage: Settled}, settling, ErrIllegal},
	} {
		if got, err := apply(c.from, c.change); !errors.Is(err, c.want) || got != c.from {
			t.Errorf("%s: got %+v and error %v, want error %v", name, got, err, c.want)
		}
	}
}

func apply(from State, change func(a *Attempt) error) (State, error) {
	a := New(Setup{}, from)
	err := change(a)

	return a.State(), err
}

func always(change func(a *Attempt)) func(a *Attempt) error {
	return func(a *Attempt) error { change(a); return nil }
}

func opening(by Opener) func(a *Attempt) error {
	return func(a *Attempt) error { _, err := a.Begin(by); return err }
}

func ending(r Result) func(a *Attempt) error {
	return func(a *Attempt) error {
		_, err := a.End(&r)

		return err
	}
}

func settling(a *Attempt) error { _, err := a.Settle(); return err }
