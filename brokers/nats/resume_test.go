package nats

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestARecreatedConsumerStartsAtTheOldestMessageWhenInDoubt(t *testing.T) {
	t.Parallel()

	created := time.Now()
	state := nats.StreamState{LastSeq: 10}
	same := &nats.StreamInfo{Created: created.Add(-time.Hour), State: state}
	newer := &nats.StreamInfo{Created: created.Add(time.Hour), State: state}

	for name, c := range map[string]struct {
		policy nats.DeliverPolicy
		floor  uint64
		stream *nats.StreamInfo
	}{
		"the stream is unknown":                  {nats.DeliverNewPolicy, 5, nil},
		"the stream is newer than the consumer":  {nats.DeliverNewPolicy, 5, newer},
		"the stream ends before the floor":       {nats.DeliverNewPolicy, 11, same},
		"the last message may have changed":      {nats.DeliverLastPolicy, 0, same},
		"a subject's last message may have, too": {nats.DeliverLastPerSubjectPolicy, 0, same},
	} {
		deleted := &nats.ConsumerInfo{Created: created, Config: nats.ConsumerConfig{DeliverPolicy: c.policy}}

		if got := resumeConfig(deleted, c.floor, c.stream).DeliverPolicy; got != nats.DeliverAllPolicy {
			t.Errorf("%s: the deliver policy is %v, want DeliverAllPolicy", name, got)
		}
	}
}

func TestOnlyAFirstDeliveryOfTheCurrentConsumerAdvancesThePosition(t *testing.T) {
	t.Parallel()

	current, lost := &nats.Subscription{}, &nats.Subscription{}

	for name, c := range map[string]struct {
		sub                 *nats.Subscription
		numDelivered, floor uint64
	}{
		"a first delivery":              {current, 1, 7},
		"a redelivery":                  {current, 2, 0},
		"a delivery of a lost consumer": {lost, 1, 0},
	} {
		reader := &consumer{lost: map[*nats.Subscription]bool{lost: true}, position: position{next: 1}}
		d := delivery{consumer: reader, msg: &nats.Msg{Sub: c.sub}, numDelivered: c.numDelivered, sequence: 7, number: 1}
		d.advancePosition()

		if got := reader.knownFloor(); got != c.floor {
			t.Errorf("%s: the floor is %d, want %d", name, got, c.floor)
		}
	}
}

func TestARecreatedConsumerOfNewMessagesKeepsItsStart(t *testing.T) {
	t.Parallel()

	deleted := &nats.ConsumerInfo{Created: time.Now(), Config: nats.ConsumerConfig{DeliverPolicy: nats.DeliverNewPolicy}}

	got := resumeConfig(deleted, 0, &nats.StreamInfo{})
	if got.DeliverPolicy != nats.DeliverByStartTimePolicy || !got.OptStartTime.Equal(deleted.Created) {
		t.Errorf("it has policy %v and starts at %v, want a start at %v", got.DeliverPolicy, got.OptStartTime, deleted.Created)
	}
}
