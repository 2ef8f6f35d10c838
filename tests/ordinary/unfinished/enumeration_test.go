package unfinished_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// action is something that a handler does to its message. The methods that only read a message need no row.
type action string

const (
	reads           action = "reads"
	acks            action = "acks"
	nacks           action = "nacks"
	answersACopy    action = "nacks a copy"
	edits           action = "edits" // the UUID, the payload and the metadata
	addsAValue      action = "adds a context value"
	replacesContext action = "replaces the context"
)

func (a action) perform(msg *message.Message) {
	switch a {
	case acks:
		msg.Ack()
	case nacks:
		msg.Nack()
	case answersACopy:
		msg.CopyWithContext().Nack()
	case edits:
		msg.UUID = "edited"
		msg.Payload = []byte("{ }")
		msg.Metadata.Set("note", "edited")
	case addsAValue:
		msg.SetContext(context.WithValue(msg.Context(), valueKey{}, "value"))
	case replacesContext:
		msg.SetContext(context.Background())
	}
}

// manner is how a handler treats its context.
type manner string

const (
	quick    manner = "is quick"
	givesUp  manner = "gives up"
	logs     manner = "logs a refused statement"
	outlasts manner = "finishes a moment after the cancellation"
	ignores  manner = "finishes long after the cancellation"
)

// work returns the context for the handler's last write, or false if the handler gives up.
func (m manner) work(ctx context.Context) (context.Context, bool) {
	switch m {
	case givesUp, logs:
		select {
		case <-ctx.Done():
			return ctx, m == logs
		case <-time.After(20 * time.Second):
			return ctx, true
		}
	case outlasts:
		<-time.After(cancelAfter + 300*time.Millisecond)
	case ignores:
		<-time.After(cancelAfter + 7*time.Second)
	}

	return context.WithoutCancel(ctx), true
}

type result string

const (
	returnsNil    result = "returns nil"
	returnsOutput result = "returns a message"
	returnsError  result = "returns an error"
	panics        result = "panics"
)

var errDeclined = errors.New("declined")

// row describes the first call of the handler. Later calls simply do the work.
type row struct {
	action action
	manner manner
	result result
	moment moment
}

func (r row) handle(s *service, call int, msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()
	if call > 1 {
		return nil, errors.Join(s.begin(ctx), s.finish(ctx))
	}

	hasBegun := s.begin(ctx) == nil
	r.action.perform(msg)
	ctx, continues := r.manner.work(ctx)

	switch {
	case r.result == returnsError:
		return nil, errDeclined
	case r.result == panics:
		panic("no customer")
	case hasBegun && continues && r.action != nacks:
		_ = s.finish(ctx)
	}

	if r.result == returnsOutput {
		return []*message.Message{message.NewMessage("invoice", nil)}, nil
	}

	return nil, nil
}

func allRows() (rows []row) {
	for _, a := range []action{reads, acks, nacks, answersACopy, edits, addsAValue, replacesContext} {
		for _, m := range []manner{quick, givesUp, logs, outlasts, ignores} {
			for _, r := range []result{returnsNil, returnsOutput, returnsError, panics} {
				for _, at := range []moment{never, beforeCall, duringCall, atDeadline, atShutdown, afterReturn} {
					rows = append(rows, row{a, m, r, at})
				}
			}
		}
	}

	return rows
}

func TestWorkThatPlainWatermillCompletesIsCompletedOnce(t *testing.T) {
	t.Parallel()

	for n, m := range modes {
		runInBubble(t, m.name, func(t *testing.T) {
			db := openDatabase(t)

			for i, r := range allRows() {
				// A sample has the rows that can lose an event in silence, and some of the others.
				isCritical := r.result == returnsNil && (r.action == reads || (r.action == nacks && r.manner == quick))
				if !running.All() && !isCritical && (i+n)%23 != 0 {
					continue
				}

				if difference := r.compare(t, db, m); difference != "" {
					t.Errorf("%q: %s", r, difference)
				}
			}
		})
	}
}

// compare returns how the mode fares worse than plain Watermill, or "".
func (r row) compare(t *testing.T, db *testdb.DB, m mode) string {
	without, with := newService(t, db, m.plain()), newService(t, db, m)
	without.handler, with.handler = r.handle, r.handle
	plain, got := without.run(r.moment), with.run(r.moment)

	isLoudAck := r.action == acks && (m.usesInTx || len(with.log.Errors()) > 0) // InTx returns an error

	switch {
	case got.begun > 1 || got.finished > 1:
		return fmt.Sprintf("doubled: %+v", got)
	case isLoudAck:
		return ""
	case got.begun != got.finished, plain.finished > 0 && got.finished == 0:
		return fmt.Sprintf("lost: %+v, but plain Watermill has %+v", got, plain)
	case got.poisoned > plain.poisoned, got.mails > max(plain.mails, 1):
		return fmt.Sprintf("poisoned or repeated: %+v, but plain Watermill has %+v", got, plain)
	case len(with.log.Warnings("already-acked")) > 0:
		return fmt.Sprint("a false warning: ", with.log.Errors())
	}

	if want := r.allowDifferences(m, *plain.seen, *got.seen); *got.seen != want {
		return fmt.Sprintf("a middleware sees %+v instead of %+v", *got.seen, want)
	}

	return ""
}

// allowDifferences returns plain Watermill's view with the deliberate differences, which the guide lists.
func (r row) allowDifferences(m mode, want, got view) view {
	isCancelled := r.moment != never && r.moment != afterReturn
	mayRollBack := r.action == nacks || (isCancelled && (r.manner == givesUp || r.manner == logs))

	if r.action == edits { // the handler has its own copy
		want.message = got.message
	}

	if mayRollBack { // the messages are rolled back too
		want.outputs = got.outputs
	}

	// The inbox needs an error for its own retries, and without FailuresOnly it cannot rely on a redelivery.
	needsError := m.addHandler || m.stores || (m.isBare && r.action != nacks)
	if mayRollBack && needsError && strings.HasPrefix(got.result, "inbox: the handler") {
		want.result = got.result
	}

	if m.batches && (r.result == returnsError || r.result == panics || (r.manner != quick && r.manner != outlasts)) {
		return got // the failed or slow call is repeated alone, and the middlewares see the second call
	}

	return want
}
