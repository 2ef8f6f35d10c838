package heartbeat

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// with returns the snapshot with entries on its roster, and with marks.
func (s Snapshot) with(entries []entry, marks ...Mark) Snapshot {
	s.entries, s.marks = make(map[string]stored[entry]), make(map[string]stored[Mark])
	for _, e := range entries {
		s.entries[e.Consumer] = stored[entry]{e, []string{"entry of " + e.Consumer}}
	}

	for _, m := range marks {
		s.marks[m.Consumer] = stored[Mark]{m, []string{"mark of " + m.Consumer}}
	}

	return s
}

func changed(b Beat, change func(c *ConsumerState)) Beat {
	c := b.Consumers["billing"]
	change(&c)
	b.Consumers["billing"] = c

	return b
}

func describeAvailability(s Snapshot) string {
	var words []string

	all := s.Availability()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		a := all[name]

		var state string

		switch lasted := between(a.Since, s.now); {
		case a.Restarts > 0:
			state = fmt.Sprint("restarting ", lasted)
		case len(a.Ready) > 0:
			state = fmt.Sprint(len(a.Ready), " ready")
		case len(a.Unready) > 0:
			state = fmt.Sprint("unready ", lasted)
		default:
			state = fmt.Sprint("down ", lasted)
		}

		words = append(words, strings.TrimSpace(name+" "+state+" "+a.Mark.Kind))
	}

	return strings.Join(words, ", ")
}

func TestAvailability(t *testing.T) {
	t.Parallel()

	const s, m, h = time.Second, time.Minute, time.Hour

	subscribed := []entry{{Consumer: "billing", Program: "shop", Started: ago(100 * h), Steady: ago(72 * h)}}
	middleware := []entry{{Consumer: "billing", Program: "shop", Middleware: true, Topic: "orders", Started: ago(2 * h), Steady: ago(h)}}
	onDemand := []entry{{Consumer: "billing", Program: "shop", Middleware: true, OnDemand: true, Steady: ago(h)}}

	lost := Readiness{Unready: "no broker", LastReady: ago(75 * s)}
	disconnected := changed(beat("a", h, s, "billing+"), func(c *ConsumerState) { c.Readiness = lost })
	succeeded := func(b Beat) Beat { return changed(b, func(c *ConsumerState) { c.Succeeded = 1 }) }

	restarted := func(topics map[string]Readiness) Beat {
		b := beat("b", 10*m, s, "?")
		b.Topics = topics

		return b
	}

	otherProgram := restarted(nil)
	otherProgram.Program = "mail"

	handled := changed(beat("a", h, m, "billing"), func(c *ConsumerState) { c.Succeeded, c.LastSuccess = 1, ago(2*m) })
	withPlugin := beat("b", h, s, "?")
	withPlugin.Handlers = []string{"mailer"}

	loop := func(consumer string, last ...Beat) Snapshot {
		return snapshotOf(append(last, beat("a", 4*m, 4*m, consumer), beat("b", 3*m, 3*m, consumer), beat("c", 2*m, 2*m-6*s, consumer))...)
	}

	for name, test := range map[string]struct {
		snapshot Snapshot
		want     string
	}{
		"two replicas":               {snapshotOf(beat("a", h, s, "billing+"), beat("b", h, s, "billing+")).with(subscribed), "billing 2 ready"},
		"an orderly exit":            {snapshotOf(stopped(beat("a", h, m, "billing+"))).with(subscribed), "billing down 1m0s"},
		"after all heartbeats":       {snapshotOf().with(subscribed), "billing down 72h0m0s"},
		"a lost broker":              {snapshotOf(disconnected).with(subscribed), "billing unready 1m15s"},
		"one replica has lost it":    {snapshotOf(disconnected, beat("b", h, s, "billing+")).with(subscribed), "billing 1 ready"},
		"a deployment that drops it": {snapshotOf(beat("a", h, m, "billing+"), beat("b", 2*m, s, "mailer+")).with(subscribed), "billing down 1m0s, mailer 1 ready"},

		"a restart before the first message": {snapshotOf(restarted(nil)).with(middleware), "billing 1 ready"},
		"… that has lost the broker":         {snapshotOf(restarted(map[string]Readiness{"orders": lost})).with(middleware), "billing unready 1m15s"},
		"… with other topics":                {snapshotOf(restarted(map[string]Readiness{"mails": {}})).with(middleware), "billing down 1h0m0s"},
		"… of another program":               {snapshotOf(otherProgram).with(middleware), "(mail) 1 ready, billing down 1h0m0s"},
		"… whose router has not started":     {snapshotOf(beat("b", m, s)).with(middleware), "billing down 1h0m0s"},
		"… with consumers on demand":         {snapshotOf(beat("b", m, s)).with(onDemand), "billing 1 ready"},

		"another role with the plugin":        {snapshotOf(handled, withPlugin).with(middleware), "billing down 1m0s"},
		"another role without it":             {snapshotOf(handled, beat("b", h, s, "mailer", "?")).with(middleware), "billing down 1m0s, mailer 1 ready"},
		"another role without a roster entry": {snapshotOf(handled, beat("b", h-s, s, "mailer+")), "billing down 1m0s, mailer 1 ready"},
		"a quiet replica":                     {snapshotOf(handled, beat("b", h, s, "?")).with(middleware), "billing 1 ready"},
		"a deployment that adds a handler":    {snapshotOf(handled, beat("b", 5*m, s, "mailer", "?")).with(middleware), "billing 1 ready, mailer 1 ready"},
		"a plugin that cannot name consumers": {snapshotOf(withPlugin), "(shop) 1 ready"},
		"a clean run after crashes":           {loop("billing+", stopped(beat("d", m, m, "billing+"))).with(subscribed), "billing down 1m0s"},
		"retired beside a quiet handler": {
			snapshotOf(restarted(nil)).with(middleware, Mark{Consumer: "billing", Kind: Retired, At: ago(m)}), "billing down 1h0m0s retired",
		},

		"a restart loop":              {loop("billing+", beat("d", 4*s, s, "billing+")).with(subscribed), "billing restarting 72h0m0s"},
		"… under the middleware":      {loop("?").with(middleware), "billing restarting 1h0m0s"},
		"… on the very first message": {loop("?"), "(shop) restarting 4m0s"},
		"… until a success":           {loop("billing+", succeeded(beat("d", 4*s, s, "billing+"))).with(subscribed), "billing 1 ready"},
		"… until a process survives":  {loop("billing+", beat("d", 20*s, s, "billing+")).with(subscribed), "billing 1 ready"},
		"… beside a steady replica":   {loop("billing+", beat("d", h, s, "billing+")).with(subscribed), "billing 1 ready"},
		"exits that do not wait for Run": {
			snapshotOf(beat("a", 4*h, 3*h, "billing+"), beat("b", 40*m, 30*m, "billing+"), succeeded(beat("c", 3*m, 3*m, "billing+")),
				beat("d", 2*m, 2*m, "billing+"), beat("e", 4*s, s, "billing+")).with(subscribed),
			"billing 1 ready",
		},

		"killed, without an entry":     {snapshotOf(beat("a", h, m, "billing+")), "billing down 1m0s"},
		"stopped, without an entry":    {snapshotOf(stopped(beat("a", h, m, "billing+"))), ""},
		"removed, without an entry":    {snapshotOf(beat("a", h, 5*m, "billing+"), beat("b", m, s, "mailer+")), "mailer 1 ready"},
		"retired":                      {snapshotOf().with(middleware, Mark{Consumer: "billing", Kind: Retired, At: ago(m)}), "billing down 1h0m0s retired"},
		"started again after retiring": {snapshotOf().with(middleware, Mark{Consumer: "billing", Kind: Retired, At: ago(3 * h)}), "billing down 1h0m0s"},
	} {
		if got := describeAvailability(test.snapshot); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestOnlyRetiredConsumersLeaveTheRoster(t *testing.T) {
	t.Parallel()

	const year = 365 * 24 * time.Hour

	old := func(name string) entry { return entry{Consumer: name, Started: ago(year), Steady: ago(year)} }
	s := snapshotOf().with([]entry{old("down"), old("idle"), old("retired"), old("recent")},
		Mark{Consumer: "idle", Kind: "scales-to-zero", At: ago(year / 2)},
		Mark{Consumer: "retired", Kind: Retired, At: ago(year / 2)},
		Mark{Consumer: "recent", Kind: Retired, At: ago(time.Hour)})

	if got, want := s.expiredRows(), []string{"mark of retired", "entry of retired"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
