package nats

import (
	"testing"

	"github.com/nats-io/nats.go"
)

func TestThePositionNeverPassesAMessageThatMayBeUnacked(t *testing.T) {
	t.Parallel()

	var p position

	expect := func(step string, want uint64) {
		t.Helper()

		if p.floor != want {
			t.Fatalf("%s: the floor is %d, want %d", step, p.floor, want)
		}
	}
	report := func(floor, delivered nats.SequenceInfo, pending int) {
		p.observe(&nats.ConsumerInfo{AckFloor: floor, Delivered: delivered, NumAckPending: pending})
	}

	report(nats.SequenceInfo{Consumer: 1, Stream: 10}, nats.SequenceInfo{Consumer: 2, Stream: 20}, 1)
	p.ack(nats.SequencePair{Consumer: 3, Stream: 30})
	expect("another member has delivery 2", 10)

	report(nats.SequenceInfo{Consumer: 3, Stream: 30}, nats.SequenceInfo{Consumer: 3, Stream: 30}, 0)
	p.ack(nats.SequencePair{Consumer: 5, Stream: 50})
	expect("delivery 4 is unacked", 30)

	p.ack(nats.SequencePair{Consumer: 4, Stream: 40})
	expect("the gap has closed", 50)

	report(nats.SequenceInfo{Consumer: 3, Stream: 30}, nats.SequenceInfo{Consumer: 5, Stream: 50}, 2)
	expect("a report from before the acks", 50)

	report(nats.SequenceInfo{Stream: 4}, nats.SequenceInfo{Stream: 4}, 0)
	expect("an operator has rewound the consumer", 4)

	for n := range uint64(2 * maxEarlyAcks) {
		p.ack(nats.SequencePair{Consumer: n + 2, Stream: n + 6})
	}

	expect("delivery 1 stays unacked", 4)

	if len(p.early) > maxEarlyAcks {
		t.Errorf("%d acks are remembered", len(p.early))
	}
}
