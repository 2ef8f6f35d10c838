//go:build leases

package leasemodel

import "testing"

func TestNoScheduleLetsADirectMessageOvertakeAStoredMessage(t *testing.T) {
	t.Parallel()

	for _, strict := range []bool{false, true} {
		if found := searchDirect(t, directModel{strict: strict, incidents: 2}); found != nil {
			t.Error(found)
		}
	}
}

func TestEveryRuleForDirectMessagesIsNeeded(t *testing.T) {
	t.Parallel()

	for name, removed := range map[string]directRules{
		"a claim ignores stored rows":                        {claimUntested: true},
		"the key is tested before the message's turn":        {testEarly: true},
		"the next message starts before a failure is stored": {nextAtFailure: true},
		"a claim ignores a blocking dead letter":             {blockUntested: true},
		"a row leaves before its effect":                     {leaveEarly: true},
		"a pause stores messages without their key":          {pauseDropsKeys: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			found := searchDirect(t, directModel{directRules: removed, strict: true})
			if found == nil || !found.because("it was processed before e1") {
				t.Fatalf("want a schedule in which e1 is overtaken, got %v", found)
			}

			t.Log(found)
		})
	}
}

func searchDirect(t *testing.T, m directModel) *violation[directState, directStep] {
	t.Helper()

	g, found, err := explore(m.initial(), limit, m.next, func(s directState) directState { return s }, m.check)
	if err != nil {
		t.Fatal(err)
	}

	if found == nil {
		found = g.stuck(m.drained, "the key can never drain")
	}

	t.Logf("%d states, %d transitions", len(g.states), len(g.to))

	return found
}
