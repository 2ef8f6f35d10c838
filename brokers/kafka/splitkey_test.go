package kafka

import (
	"strconv"
	"testing"
)

func TestOnlyTheFirstKeyThatChangesItsPartitionIsReported(t *testing.T) {
	t.Parallel()

	var keys keyPartitions

	for i := range int32(100_000) { // far more keys than slots
		if _, split := keys.observe(strconv.Itoa(int(i)), i%7); split {
			t.Fatalf("key %d is reported, although it is new", i)
		}
	}

	keys.observe("ann", 3)

	if previous, split := keys.observe("ann", 0); !split || previous != 3 {
		t.Errorf("got %d, %t; want 3, true", previous, split)
	}

	if _, split := keys.observe("ann", 1); split {
		t.Error("a second change is reported")
	}
}
