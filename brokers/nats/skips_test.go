package nats

import (
	"testing"

	"github.com/nats-io/nats.go"
)

func TestSkipsOnAStreamWithOtherSubjects(t *testing.T) {
	t.Parallel()

	type report struct {
		first, position, deliveries, backlog uint64
		unacked                              int
	}

	start := report{first: 1, position: 100, deliveries: 10, backlog: 50}

	for name, test := range map[string]struct {
		next report
		want skips
	}{
		"the backlog is delivered":          {report{150, 200, 60, 0, 0}, skips{}},
		"deliveries are not yet replicated": {report{1, 100, 10, 45, 5}, skips{}},
		"the backlog is purged":             {report{300, 100, 10, 0, 0}, skips{atLeast: 50}},
		"the topic's subject is purged":     {report{1, 100, 10, 0, 0}, skips{atLeast: 50}},
		"new messages push out the backlog": {report{150, 110, 15, 50, 5}, skips{possible: true, backlogged: true}},
		"an operator rewinds the consumer":  {report{1, 0, 0, 0, 0}, skips{}},
	} {
		reports := func(r report) (*nats.StreamInfo, *nats.ConsumerInfo) {
			return &nats.StreamInfo{Config: nats.StreamConfig{Subjects: []string{"o.>"}}, State: nats.StreamState{FirstSeq: r.first}},
				&nats.ConsumerInfo{
					Config:    nats.ConsumerConfig{FilterSubject: "o.placed"},
					Delivered: nats.SequenceInfo{Stream: r.position, Consumer: r.deliveries}, NumPending: r.backlog, NumAckPending: r.unacked,
				}
		}

		stream, consumer := reports(start)
		detector := newSkipDetector(consumer)
		detector.compare(stream, consumer)

		if got := detector.compare(reports(test.next)); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
