package queue

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/store"
)

func TestBoundsOnlyRiseUntilTheServerIsAnotherOne(t *testing.T) {
	t.Parallel()

	var b bounds

	require := func(when string, want int64) {
		t.Helper()

		if got := b.of([]store.OrderingKey{1})[0]; got != want {
			t.Errorf("%s the bound is %d, not %d", when, got, want)
		}
	}

	b.raise(activeSeqs{1: 5})
	require("of an engine that needs none", 0)
	b.setServer("first")
	b.raise(activeSeqs{1: 5})
	b.raise(activeSeqs{1: 3})
	require("after 5 and 3", 5)
	b.setServer("first")
	require("on the same server", 5)
	b.setServer("second")
	require("on another server", 0)
}

func TestBoundsAreOfALimitedNumberOfOrderingKeys(t *testing.T) {
	t.Parallel()

	var b bounds

	b.setServer("server")

	for k := range store.OrderingKey(maxBounds + 10) {
		b.raise(activeSeqs{k: 1})
	}

	if got := len(b.seqs); got != maxBounds {
		t.Errorf("%d ordering keys are remembered, not %d", got, maxBounds)
	}

	b.raise(activeSeqs{maxBounds + 9: 2}) // which is there

	if got := len(b.seqs); got != maxBounds {
		t.Errorf("raising one makes it %d", got)
	}

	b.raise(activeSeqs{maxBounds + 10: 0}) // a requeued message is no bound

	if _, ok := b.seqs[maxBounds+10]; ok {
		t.Error("a requeued message has taken the place of a bound")
	}
}
