//go:build leases

package leasemodel

import "testing"

// limit is far above what the scenarios need.
const limit = 2_000_000

var (
	plainHandlers   = scenario{name: "plain handlers", events: 1, slots: 2, plain: true, maxAttempts: 2, incidents: 4}
	transactions    = scenario{name: "transactions", events: 1, slots: 2, inTx: true, maxAttempts: 2, incidents: 4}
	bothModes       = scenario{name: "both modes", events: 1, slots: 2, inTx: true, sameTx: true, maxAttempts: 2, incidents: 3}
	ordered         = scenario{name: "ordering key", events: 2, slots: 2, ordered: true, plain: true, maxAttempts: 1, incidents: 4}
	orderedWithInTx = scenario{name: "ordering key with InTx", events: 2, slots: 1, ordered: true, direct: true, inTx: true, maxAttempts: 2, incidents: 3}
	orderedRefusals = scenario{name: "ordering key with refusals", events: 2, slots: 1, ordered: true, refuses: true, plain: true, maxAttempts: 2, incidents: 3}
	longOrdered     = scenario{name: "long ordering key", events: 3, slots: 1, ordered: true, plain: true, maxAttempts: 1, incidents: 3}
	strictOrder     = scenario{name: "strict order", events: 3, slots: 1, ordered: true, strict: true, cancels: true, plain: true, maxAttempts: 1, incidents: 2}
	strictWithInTx  = scenario{name: "strict order with InTx", events: 2, slots: 1, ordered: true, direct: true, strict: true, cancels: true, inTx: true, maxAttempts: 2, incidents: 2}

	// The code has no such refusals under strict order: a refused message waits, and dies in its turn like any other.
	strictRefusals = scenario{events: 2, slots: 1, ordered: true, strict: true, refuses: true, plain: true, maxAttempts: 1, incidents: 2}
)

func TestNoScheduleCompletesAnEventTwiceOrLeavesItUnclaimable(t *testing.T) {
	t.Parallel()

	for _, sc := range []scenario{plainHandlers, transactions, bothModes, ordered, orderedWithInTx, orderedRefusals, longOrdered, strictOrder, strictWithInTx} {
		t.Run(sc.name, func(t *testing.T) {
			t.Parallel()

			if found := search(t, model{scenario: sc}); found != nil {
				t.Error(found)
			}
		})
	}
}

func TestEveryRuleOfTheProtocolIsNeeded(t *testing.T) {
	t.Parallel()

	const (
		intruded     = "a delivery that had lost its lease changed the tables"
		twice        = "its effects were committed twice"
		lostOutputs  = "its outputs are lost"
		twoActive    = "two rows of one ordering key are active"
		twoLeased    = "two rows of one ordering key are leased"
		noneActive   = "an ordering key has rows and none is active"
		unclaimable  = "an event can be neither finished nor found among the dead"
		goneForGood  = "its payload is gone"
		overtaken    = "it stays in front of the requeued e1"
		neverDue     = "a row is neither dead nor due"
		uncounted    = "1 handlers saw it, and 0 attempts were counted"
		ackedTooSoon = "it was acked before it was stored"
	)

	for _, test := range []struct {
		name     string
		rules    rules
		scenario scenario
		reason   string
	}{
		{"the broker is acked before the commit", rules{ackBeforeCommit: true}, plainHandlers, ackedTooSoon},
		{"a redelivery is stored without a look at the ledger", rules{storeUnseen: true}, plainHandlers, "it was completed twice"},
		{"a stored row does not look at its ordering key", rules{storeActive: true}, ordered, twoActive},
		{"a failed message is stored leased beside others of its key", rules{leaseHeld: true}, orderedWithInTx, twoActive},
		{"an ordering key is read before it is locked, to store", rules{lookBeforeStore: true}, ordered, twoActive},
		{"an ordering key is read before it is locked, to make one due", rules{lookBeforeMakeDue: true}, ordered, noneActive},
		{"a claim does not heed row locks", rules{claimLocked: true}, transactions, intruded},
		{"attempts are counted when they fail", rules{claimUncounted: true}, plainHandlers, "its attempts are 0, not 1"},
		{"a lease never ends", rules{leasesStay: true}, plainHandlers, unclaimable},
		{"the fence is the owner", rules{fenceByOwner: true}, plainHandlers, intruded},
		{"the fence has attempts, which a give back sent twice resets", rules{fenceByAttempts: true}, plainHandlers, intruded},
		{"the fence has attempts, which a requeue resets", rules{fenceByAttempts: true}, ordered, intruded},
		{"completing has no fence", rules{completeUnfenced: true}, plainHandlers, intruded},
		{"failing has no fence", rules{failUnfenced: true}, plainHandlers, intruded},
		{"renewing has no fence", rules{renewUnfenced: true}, plainHandlers, intruded},
		{"InTx has no fence", rules{inTxUnfenced: true}, transactions, intruded},
		{"InTx does not lock the row", rules{inTxUnlocked: true}, transactions, intruded},
		{"InTx does not look at the ledger", rules{trustClaim: true}, transactions, twice},
		{"the effect comes before the lock", rules{effectBeforeLock: true}, transactions, intruded},
		{"the row leaves with the effect", rules{deleteInTx: true}, transactions, lostOutputs},
		{"a message is given back that a handler took", rules{giveBackTaken: true}, plainHandlers, uncounted},
		{"a failed attempt is not counted", rules{forgetCount: true}, plainHandlers, "its attempts are 0, not 1"},
		{"the dead are deleted", rules{deleteDead: true}, plainHandlers, goneForGood},
		{"a row claimed too often is left where it is", rules{dropExhausted: true}, plainHandlers, neverDue},
		{"discarding leaves the ledger row as it is", rules{discardOpen: true}, plainHandlers, goneForGood},
		{"nobody is made due at a completion", rules{stayAtComplete: true}, ordered, noneActive},
		{"nobody is made due at a death", rules{stayAtDeath: true}, ordered, noneActive},
		{"a failed row stays active", rules{stayAtFailure: true}, orderedRefusals, overtaken},
		{"nobody is made due at a discard", rules{stayAtDiscard: true}, strictOrder, noneActive},
		{"nobody is made due at a cancellation", rules{stayAtCancel: true}, strictOrder, noneActive},
		{"a dead letter does not block its key", rules{blockIgnored: true}, strictOrder, "it was processed before e1"},
		{"a refused message dies before its turn", rules{}, strictRefusals, "it was processed before e1"},
		{"cancelling does not heed row locks", rules{cancelLocked: true}, strictWithInTx, intruded},
		{"the newest is made due", rules{makeNewestDue: true}, longOrdered, "it was processed before e2"},
		{"a requeued row does not look at its ordering key", rules{requeueActive: true}, ordered, twoActive},
		{"a bound is raised past a message that is live", rules{boundPast: true}, orderedWithInTx, noneActive},
		{"a bound is raised to a message that was requeued", rules{boundRequeued: true}, orderedRefusals, noneActive},
		{"requeued rows are looked for from the bound on", rules{requeuedUnseen: true}, ordered, noneActive},
		{"requeued rows that were attempted again are looked for from the bound on", rules{requeuedAttempted: true}, orderedWithInTx, overtaken},
		{"requeueing has wait a leased row", rules{waitLeased: true}, ordered, twoLeased},
		{"requeueing has wait a row whose lease ended, with its owner", rules{waitExpired: true}, orderedWithInTx, twoActive},
		{"a takeover does not heed row locks", rules{takeOverLocked: true}, bothModes, twice},
		{"a takeover does not look at the ledger again", rules{takeOverUnchecked: true}, bothModes, twice},
		{"a takeover deletes the row with its effect", rules{takeOverDeletes: true}, bothModes, lostOutputs},
		{"a duplicate with stored outputs is acked and left", rules{ackUnpublished: true}, bothModes, lostOutputs},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()

			found := search(t, model{scenario: test.scenario, rules: test.rules})
			if found == nil || !found.because(test.reason) {
				t.Fatalf("want a schedule after which %s, got %v", test.reason, found)
			}

			t.Log(found)
		})
	}
}

// search explores a model to the end, or to the first state that breaks a property.
func search(t *testing.T, m model) *violation[state, step] {
	t.Helper()

	g, found, err := explore(m.initial(), limit, m.next, state.sorted, m.check)
	if err != nil {
		t.Fatal(err)
	}

	if found == nil {
		found = g.stuck(m.completed, "an event can be neither finished nor found among the dead")
	}

	t.Logf("%d states, %d transitions", len(g.states), len(g.to))

	return found
}
