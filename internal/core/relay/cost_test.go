package relay

import (
	"context"
	"io"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

// oneRow is an engine that has the outputs of one event, and counts the bytes that it writes.
type oneRow struct {
	storetest.Engine

	mu      sync.Mutex
	encoded []byte
	written int
}

func (r *oneRow) set(encoded []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.encoded = encoded
	r.written += len(encoded)

	return nil
}

func (r *oneRow) ReplaceOutputs(_ context.Context, _ *store.Tx, _ identity.Key, o store.Outputs, _ string) error {
	return r.set(o.Encoded)
}

func (r *oneRow) DeleteOutputs(context.Context, *store.Tx, []store.OutputsID) error {
	return r.set(nil)
}

func (*oneRow) SetOutputsError(context.Context, *store.Tx, store.OutputsID, string) error { return nil }

func (*oneRow) Interrupter(any) io.Closer { return nil }
func (*oneRow) LacksCode(error) bool      { return false }

// OneWriter returns true, because the fake driver has no isolation levels.
func (*oneRow) OneWriter() bool { return true }

func (r *oneRow) read(tb testing.TB) (outputs wire.Outputs, written int) {
	tb.Helper()

	r.mu.Lock()
	defer r.mu.Unlock()

	outputs, err := wire.DecodeOutputs(r.encoded)
	if err != nil {
		tb.Fatal(err)
	}

	return outputs, r.written
}

// commitCalls returns a row with a number of calls, each of which has a message for each size. The messages of a call
// have its index as their UUID.
func commitCalls(calls int, sizes ...int) *oneRow {
	outputs := wire.Outputs{Stamp: 1}

	for i := range calls {
		var messages []*message.Message
		for _, size := range sizes {
			messages = append(messages, message.NewMessage(strconv.Itoa(i), make([]byte, size)))
		}

		outputs.Kept = append(outputs.Kept, wire.Publication{Publisher: "events", Topic: "paid", Messages: messages})
	}

	encoded := Row(outputs).Encoded

	return &oneRow{encoded: encoded, written: len(encoded)}
}

// brokerFunc is a publisher that gets the UUID of a call's first message.
type brokerFunc func(uuid string) error

func (f brokerFunc) Publish(_ string, messages ...*message.Message) error { return f(messages[0].UUID) }
func (brokerFunc) Close() error                                           { return nil }

func (r *oneRow) newRelay(tb testing.TB, broker brokerFunc) *Relay {
	tb.Helper()

	publishers := publish.New(publish.Host{Detach: context.WithoutCancel})
	if _, err := publishers.Add("events", broker); err != nil {
		tb.Fatal(err)
	}

	db := store.New(storetest.New(tb, r).Pool, r, store.Tables{}, store.Settings{Unprepared: true, Logger: watermill.NopLogger{}})

	return &Relay{DB: db, Publishers: publishers, HasStopped: func() bool { return false }}
}

func deliver(tb testing.TB, r *Relay, outputs wire.Outputs) error {
	tb.Helper()

	_, err := r.Publish(tb.Context(), Occasion{Outputs: outputs, Message: message.NewMessage("e1", nil)})

	return err
}

// writtenPerCall publishes a row's outputs to a broker that takes latency for each call. change may alter them first.
func writtenPerCall(tb testing.TB, row *oneRow, latency time.Duration, change func(*wire.Outputs)) float64 {
	tb.Helper()

	r := row.newRelay(tb, func(string) error {
		time.Sleep(latency)

		return nil
	})

	outputs, _ := row.read(tb)
	change(&outputs)

	if err := deliver(tb, r, outputs); err != nil {
		tb.Fatal(err)
	}

	r.Save()

	left, written := row.read(tb)
	if len(left.Kept) > 0 {
		tb.Errorf("%d calls stay saved", len(left.Kept))
	}

	return float64(written) / float64(len(outputs.Kept))
}

func asCommitted(*wire.Outputs) {}

// requireLinear fails if ten times the calls more than double the cost of a call.
func requireLinear(t *testing.T, calls int, costPerCall func(calls int) float64) {
	t.Helper()

	few, many := costPerCall(calls), costPerCall(10*calls)
	t.Logf("each of %d calls costs %.0f bytes, and each of %d calls %.0f", calls, few, 10*calls, many)

	if many > 2*few {
		t.Error("the cost is not linear")
	}
}

func TestTheWritesForManyOutputsAreLinear(t *testing.T) {
	t.Parallel()

	for name, change := range map[string]func(*wire.Outputs){
		"after the commit": asCommitted,
		"after the returned messages have failed": func(o *wire.Outputs) {
			o.Returned = callOf("r").Messages
			o.ReturnedFailed = true
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			requireLinear(t, 500, func(calls int) (written float64) {
				synctest.Test(t, func(t *testing.T) {
					written = writtenPerCall(t, commitCalls(calls, 2<<10), 2*time.Millisecond, change)
				})

				return written
			})
		})
	}
}

// BenchmarkManyOutputs shows whether the bytes written for an output depend on the number of its event's outputs.
func BenchmarkManyOutputs(b *testing.B) {
	for _, calls := range []int{300, 3000} {
		b.Run(strconv.Itoa(calls), func(b *testing.B) {
			written := 0.0
			for b.Loop() {
				written += writtenPerCall(b, commitCalls(calls, 8<<10), 1500*time.Microsecond, asCommitted)
			}

			b.ReportMetric(written/float64(b.N), "written-B/output")
		})
	}
}

func TestWhenTheProgressOfARowIsSaved(t *testing.T) {
	t.Parallel()

	const small, large = 10, 1 << 20 // the bytes of each of five calls, of which the second call hangs

	for name, c := range map[string]struct {
		size   int
		after  time.Duration
		closes bool
		left   int
	}{
		"a small row after a second":              {size: small, after: 1300 * time.Millisecond, left: 4},
		"a large row not after a second":          {size: large, after: 1300 * time.Millisecond, left: 5},
		"a large row after a second for each MiB": {size: large, after: 4300 * time.Millisecond, left: 4},
		"a large row when a publisher closes":     {size: large, after: 1300 * time.Millisecond, closes: true, left: 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				row, confirmed := commitCalls(5, c.size), make(chan struct{}, 1)
				defer close(confirmed)

				confirmed <- struct{}{}

				r := row.newRelay(t, func(string) error {
					<-confirmed

					return nil
				})

				outputs, _ := row.read(t)
				go func() { _ = deliver(t, r, outputs) }()

				time.Sleep(c.after)

				if c.closes {
					r.Save()
				}

				if saved, _ := row.read(t); len(saved.Kept) != c.left {
					t.Errorf("%d calls are saved, want %d", len(saved.Kept), c.left)
				}
			})
		})
	}
}

func TestTheTimerSavesALargeRowRightAfterAFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		row := commitCalls(2, 3<<20)
		r := row.newRelay(t, func(uuid string) error { return map[string]error{"1": io.EOF}[uuid] })

		outputs, _ := row.read(t)
		if _, err := r.Publish(t.Context(), Occasion{Outputs: outputs}); err == nil { // a resend leaves the save to the timer
			t.Fatal("no call has failed")
		}

		time.Sleep(r.DB.Timing.Forget)
		synctest.Wait()

		if saved, _ := row.read(t); len(saved.Kept) != 1 {
			t.Errorf("%d calls are saved, want 1", len(saved.Kept))
		}
	})
}

// allocatedBy returns the bytes that the whole process allocates during fn, so its test must not be parallel.
func allocatedBy(fn func()) float64 {
	var before, after runtime.MemStats

	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)

	return float64(after.TotalAlloc - before.TotalAlloc)
}

// moveAndReturn has two instances publish ten calls each, and the first instance the rest. No call may go out twice.
func moveAndReturn(tb testing.TB, calls int) {
	tb.Helper()

	row, sent, accepted := commitCalls(calls, 10, 10, 10), make(map[string]int), 0
	broker := func(uuid string) error {
		if len(sent) == accepted {
			return io.EOF
		}

		sent[uuid]++

		return nil
	}

	first, second := row.newRelay(tb, broker), row.newRelay(tb, broker)

	for _, visit := range []struct {
		instance *Relay
		accepted int
	}{{first, 10}, {second, 20}, {first, calls + 1}} {
		accepted = visit.accepted
		outputs, _ := row.read(tb)
		_ = deliver(tb, visit.instance, outputs) // sent shows the result
	}

	for i := range calls {
		if n := sent[strconv.Itoa(i)]; n != 1 {
			tb.Fatalf("call %d has gone out %d times", i, n)
		}
	}
}

// The relay's lock is held while the progress of both instances is merged. If that takes long, the heartbeat cannot
// report the delivery, and another instance sends the same messages.
func TestAnEventThatMovesAndReturnsHasLinearCosts(t *testing.T) { //nolint:paralleltest // see allocatedBy
	requireLinear(t, 300, func(calls int) float64 {
		return allocatedBy(func() { moveAndReturn(t, calls) }) / float64(calls)
	})
}

func TestManyFailedTopicsHaveLinearCosts(t *testing.T) { //nolint:paralleltest // see allocatedBy
	requireLinear(t, 100, func(calls int) float64 {
		row := commitCalls(calls, 10)
		r := row.newRelay(t, func(string) error { return io.EOF })

		outputs, _ := row.read(t)
		for i := range outputs.Kept {
			outputs.Kept[i].Topic = strconv.Itoa(i)
		}

		return allocatedBy(func() { _ = deliver(t, r, outputs) }) / float64(calls)
	})
}

// BenchmarkAMovingEvent shows whether the time for an output depends on the number of its event's outputs.
func BenchmarkAMovingEvent(b *testing.B) {
	for _, calls := range []int{500, 5000} {
		b.Run(strconv.Itoa(calls), func(b *testing.B) {
			for b.Loop() {
				moveAndReturn(b, calls)
			}

			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*calls), "µs/output")
		})
	}
}
