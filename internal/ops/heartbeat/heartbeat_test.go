package heartbeat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

var noon = time.Date(2026, time.December, 9, 12, 0, 0, 0, time.UTC)

func ago(d time.Duration) store.Time { return store.Time(noon.Add(-d).UnixMicro()) }

// beat returns a heartbeat of the program "shop". Consumers with a + have a subscription, and "?" is a handler without a message.
func beat(id string, started, last time.Duration, consumers ...string) Beat {
	b := Beat{ID: id, Program: "shop", Started: ago(started), At: ago(last), Interval: 3 * time.Second, Consumers: make(map[string]ConsumerState)}
	b.ListsAll = !slices.Contains(consumers, "?")

	for _, c := range slices.DeleteFunc(consumers, func(c string) bool { return c == "?" }) {
		name, subscribed := strings.CutSuffix(c, "+")
		b.Consumers[name] = ConsumerState{Subscribed: subscribed}
	}

	return b
}

func stopped(b Beat) Beat {
	b.Stopped = true

	return b
}

func snapshotOf(beats ...Beat) Snapshot {
	s := Snapshot{now: ago(0)}
	for _, b := range beats {
		s.beats = append(s.beats, stored[Beat]{b, []string{b.ID}})
	}

	return s
}

func describe(s Snapshot) string {
	var words []string

	for _, p := range s.Processes() {
		switch {
		case p.Replaced:
			words = append(words, p.ID+" replaced")
		case p.Silent:
			words = append(words, p.ID+" missing")
		default:
			words = append(words, p.ID)
		}
	}

	return strings.Join(words, ", ")
}

func TestProcesses(t *testing.T) {
	t.Parallel()

	const s, m, h = time.Second, time.Minute, time.Hour

	for name, test := range map[string]struct {
		snapshot Snapshot
		want     string
	}{
		"a late heartbeat":                    {snapshotOf(beat("a", h, 11*s)), "a"},
		"the only process":                    {snapshotOf(beat("a", h, 13*s)), "a missing"},
		"one of two replicas":                 {snapshotOf(beat("a", h, m, "billing+"), beat("b", 2*h, s, "billing+")), "b, a replaced"},
		"a restart before its first message":  {snapshotOf(beat("a", h, m, "billing"), beat("b", 30*s, s, "?")), "b, a replaced"},
		"a deployment that drops a consumer":  {snapshotOf(beat("a", h, m, "billing+", "mailer+"), beat("b", 2*m, s, "billing+")), "b, a missing"},
		"another role of the program":         {snapshotOf(beat("a", h, m, "billing+"), beat("b", 30*s, s, "mailer+")), "b, a missing"},
		"another role under the middleware":   {snapshotOf(beat("a", h, m, "billing"), beat("b", 2*m, s, "mailer")), "b, a missing"},
		"a role without consumers":            {snapshotOf(beat("a", 2*h, m, "billing"), beat("b", h, s)), "b, a missing"},
		"a crash before an orderly stop":      {snapshotOf(beat("a", h, 5*m, "billing+"), stopped(beat("b", 4*m, m, "billing+"))), "b, a missing"},
		"a deployment":                        {snapshotOf(stopped(beat("a", h, m, "billing+")), beat("b", 2*m, s, "billing+")), "b"},
		"a replaced process after an hour":    {snapshotOf(beat("a", 3*h, 2*h, "billing+"), beat("b", 2*h, s, "billing+")), "b"},
		"a missing process after a whole day": {snapshotOf(beat("a", 30*h, 25*h)), ""},
	} {
		if got := describe(test.snapshot); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestStorageIsBounded(t *testing.T) {
	t.Parallel()

	var crashes []Beat
	for i := range maxEnded + 2 {
		crashes = append(crashes, beat(fmt.Sprint(i), time.Duration(i+2)*time.Minute, time.Duration(i+1)*time.Minute))
	}

	s, now := snapshotOf(crashes...), minuteOf(ago(0))
	s.histories = []stored[history]{
		{history{"retired", Series{now - Minutes: {Backlog: 1}}}, []string{"retired"}},
		{history{"billing", Series{now - Minutes + 1: {Backlog: 1}}}, []string{"billing"}},
	}

	if got, want := s.expiredRows(), []string{"50", "51", "retired"}; !slices.Equal(got, want) {
		t.Errorf("expired rows: got %q, want %q", got, want)
	}

	var tracker Tracker
	for i := range 2 * maxConsumers {
		tracker.Of(fmt.Sprint(i)).Failed.Add(1)
	}

	if all := tracker.all(); len(all) != maxConsumers+1 || all[otherConsumers].Failed.Load() != maxConsumers {
		t.Errorf("%d consumers are tracked", len(all))
	}
}

func TestADocumentThatHasShrunk(t *testing.T) {
	t.Parallel()

	rows := encode(beatPrefix+"a", Beat{ID: "a", Host: strings.Repeat("😀", 500)})
	copy(rows, encode(beatPrefix+"a", Beat{ID: "a", Host: "ü"}))
	slices.Reverse(rows)

	if found := decode[Beat](rows, beatPrefix); len(found) != 1 || found[0].value.Host != "ü" || len(found[0].rows) != 4 {
		t.Errorf("got %+v", found)
	}
}

func TestTheLongestAttemptAndAStuckMessage(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		var (
			c        Consumer
			attempts []Attempt
		)

		for _, id := range []string{"e1", "e2", "e3", "e4"} {
			attempts = append(attempts, c.Begin(id, false, new(QueueTime)))
			c.NoteStuck("large", errors.New("too large"))
			time.Sleep(30 * time.Second)
		}

		for _, i := range []int{1, 0, 3} {
			attempts[i].End()
		}

		if s := c.observe(); s.Running != 1 || s.LongestEventID != "e3" || s.LongestAttempt != time.Minute || s.StuckFor != 90*time.Second {
			t.Errorf("got %+v", s)
		}

		attempts[2].End()
		time.Sleep(time.Minute)

		if s := c.observe(); s != (ConsumerState{}) {
			t.Errorf("afterwards: got %+v", s)
		}
	})
}

func TestRareFailuresAreNoStall(t *testing.T) {
	t.Parallel()

	var state ConsumerState

	for i, step := range []struct{ at, want time.Duration }{{time.Hour, 0}, {50 * time.Second, 0}, {0, 50 * time.Second}} {
		next := ConsumerState{Failed: int64(i + 1)}
		next.follow(state, ago(step.at))

		if state = next; state.FailingFor() != step.want {
			t.Errorf("after failure %d: failing for %s, want %s", i+1, state.FailingFor(), step.want)
		}
	}
}

func TestCountsWaitInTheHeartbeatUntilTheirMinuteEnds(t *testing.T) {
	t.Parallel()

	var tracker Tracker

	w := NewWriter(new(store.DB), &tracker)

	for _, at := range []time.Duration{9 * time.Second, 6 * time.Second, 0} {
		tracker.Of("billing").Succeeded.Add(2)
		w.last = w.observe(ago(at), false)

		if got := hasEndedMinute(w.last.Recent, minuteOf(ago(at))); got != (at == 0) {
			t.Errorf("%s before noon, a minute has ended: %t", at, got)
		}
	}

	if consumers, _, now := snapshotOf(w.last).Activity(); consumers["billing"][now-1].Succeeded != 4 || consumers["billing"][now].Succeeded != 2 {
		t.Errorf("got %+v", consumers)
	}
}

func BenchmarkTrackingAnAttempt(b *testing.B) {
	var tracker Tracker

	b.ReportAllocs()

	for b.Loop() {
		tracker.Of("billing").Begin("e1", false, new(QueueTime)).End()
		tracker.Of("billing").Succeeded.Add(1)
	}
}

func TestOnlyASuccessEndsTheFirstFailure(t *testing.T) {
	t.Parallel()

	before := ConsumerState{Failed: 1, FirstFailure: ago(time.Hour), LastFailure: ago(time.Hour)}

	for counts, want := range map[Counts]store.Time{{Failed: 1}: ago(time.Hour), {Failed: 2}: ago(time.Hour), {Failed: 1, Succeeded: 1}: 0} {
		next := ConsumerState{Counts: counts}
		if next.follow(before, ago(0)); next.FirstFailure != want {
			t.Errorf("%+v: the first failure is at %d, want %d", counts, next.FirstFailure, want)
		}
	}
}
