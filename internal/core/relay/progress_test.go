package relay

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Watermill's Timeout middleware ends a message's context before the router publishes the returned messages.
func TestDuplicateWaitsForTheRouterAfterTheFirstContextHasEnded(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		answer func(r *Relay, p *progress, first *message.Message)
		left   int
	}{
		"ack":  {func(_ *Relay, _ *progress, first *message.Message) { first.Ack() }, 0},
		"nack": {func(_ *Relay, _ *progress, first *message.Message) { first.Nack() }, 1},
		"the publisher's result for a copied message": {func(r *Relay, p *progress, _ *message.Message) {
			r.update(p, func() { p.noteResult(publish.Result{}) })
		}, 0},
		"no answer": {func(*Relay, *progress, *message.Message) {}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour, Publish: time.Second}}}
				outputs := wire.Outputs{Stamp: 1, Returned: publications(nil)[0].Messages}

				ended, cancel := context.WithCancel(t.Context())
				cancel()

				first := message.NewMessageWithContext(ended, "e1", nil)
				p, _, _ := r.takeTurn(t.Context(), Occasion{Outputs: outputs, Message: first})
				p.handover = newHandover(first, nil, time.Hour)
				r.endTurn(p)

				left := make(chan wire.Outputs, 1)

				go func() {
					_, o, _ := r.takeTurn(t.Context(), Occasion{Outputs: outputs, Message: message.NewMessage("e1", nil)})
					left <- o
				}()

				synctest.Wait()
				c.answer(r, p, first)

				if got := len((<-left).Returned); got != c.left {
					t.Errorf("the duplicate has %d messages to return, want %d", got, c.left)
				}
			})
		})
	}
}

// The database lags behind this process, so a duplicate can bring returned messages that have been published.
func TestOnlyUnpublishedReturnedMessagesNeedAnotherDelivery(t *testing.T) {
	t.Parallel()

	for _, arePublished := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour}}, Publishers: publish.New(publish.Host{})}
			r.HasPlugin = func() bool { return true }
			r.HasStopped = func() bool { return false }

			outputs := wire.Outputs{Kept: []wire.Publication{callOf("k")}, Returned: callOf("r").Messages}
			Stamp(&outputs)

			d := Occasion{Outputs: outputs, Message: message.NewMessage("e1", nil), ReturnTo: Router}

			if arePublished {
				p, _, _ := r.takeTurn(t.Context(), d)
				r.withLock(p.dropReturned)
				r.endTurn(p)
			}

			_, err := r.Publish(t.Context(), d) // fails, because the kept message has no publisher
			if got := r.WillResend(d, err); err == nil || got != arePublished {
				t.Errorf("WillResend is %t after the error %v, want %t", got, err, arePublished)
			}
		})
	}
}

// callOf returns a publication that has one message for each letter of uuids.
func callOf(uuids string) wire.Publication {
	p := wire.Publication{Publisher: "events", Topic: uuids}
	for _, uuid := range uuids {
		p.Messages = append(p.Messages, message.NewMessage(string(uuid), nil))
	}

	return p
}

func TestTheRoutersFailedCallIsSavedBesideTheReturnedMessages(t *testing.T) {
	t.Parallel()

	for given, isSaved := range map[string]bool{"r": true, "x": false} {
		p := newProgress(wire.Outputs{Stamp: 1, Returned: callOf("r").Messages})
		p.noteResult(publish.Result{Publication: callOf(given), Err: io.EOF})

		saved, err := wire.DecodeOutputs(Row(p.left).Encoded)
		if err != nil || len(saved.Kept) != 0 || len(saved.Returned) != 1 || (saved.Routed != nil) != isSaved {
			t.Errorf("%s: saved %+v: %v", given, saved, err)
		}
	}
}

// Two processes may each have published a part of the outputs.
func TestProgressOfAnotherProcessIsAddedToTheKnownProgress(t *testing.T) {
	t.Parallel()

	outputs := func(returned string, kept ...string) wire.Outputs {
		o := wire.Outputs{Stamp: 1}
		for _, id := range kept {
			o.Kept = append(o.Kept, callOf(id))
		}

		if returned != "" {
			o.Returned = callOf(returned).Messages
		}

		return o
	}

	for name, c := range map[string]struct {
		known, saved, left wire.Outputs
		mustSave           bool
	}{
		"nothing new is known":            {outputs("r", "a"), outputs("", "a"), outputs("", "a"), false},
		"each has published the rest":     {outputs("r"), outputs("", "a"), outputs(""), true},
		"each has published other topics": {outputs("", "b", "c", "d"), outputs("", "a", "d"), outputs("", "d"), true},
		"the returned messages are out":   {outputs("", "a", "b", "c"), outputs("r", "c"), outputs("", "c"), true},
		"they have become a publication":  {outputs("r"), outputs("", "a", "r"), outputs("", "r"), true},
		"they are a known publication":    {outputs("", "a", "r"), outputs("r"), outputs("r"), false},
		"a middleware has added to them":  {outputs("r"), outputs("", "rx"), outputs("", "rx"), false},
		"a middleware has filtered them":  {outputs("rs"), outputs("", "s"), outputs("", "s"), false},
		"the known publication has more":  {outputs("", "a", "rx"), outputs("r"), outputs("r"), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour}}}
			first, _, _ := r.takeTurn(t.Context(), Occasion{Outputs: c.known})
			r.endTurn(first)

			second, left, _ := r.takeTurn(t.Context(), Occasion{Outputs: c.saved})
			if got, want := wire.AppendOutputs(nil, left), wire.AppendOutputs(nil, c.left); !bytes.Equal(got, want) {
				t.Errorf("left is %q, want %q", got, want)
			}

			if mustSave := second.changes != second.saved; mustSave != c.mustSave {
				t.Errorf("the progress must be saved: %t, want %t", mustSave, c.mustSave)
			}
		})
	}
}

func TestRefusedReturnedMessagesBecomeAPublication(t *testing.T) {
	t.Parallel()

	p := newProgress(wire.Outputs{Stamp: 1, Returned: callOf("r").Messages})
	if p.noteResult(publish.Result{Publication: callOf("r"), Err: publish.ErrRejected}); len(p.left.Kept) != 1 || len(p.left.Returned) != 0 {
		t.Errorf("left is %+v", p.left)
	}
}

func TestTheLimitOfACall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &Relay{DB: &store.DB{Timing: timing.Default()}}
		within := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)

			return ctx
		}

		for handler, want := range map[context.Context]time.Duration{
			nil: 32 * time.Second, within(time.Second): 32 * time.Second, within(time.Hour): time.Hour, t.Context(): 0,
		} {
			if got := r.beginCall(new(progress), Occasion{HandlerContext: handler}, callOf("abc").Messages); got != want {
				t.Errorf("%v: three messages get %s, want %s", handler, got, want)
			}
		}
	})
}
