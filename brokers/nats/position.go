package nats

import (
	"maps"
	"time"

	"github.com/nats-io/nats.go"
)

// maxEarlyAcks limits position.early. Deliveries to other members, and redeliveries, leave gaps that never close.
const maxEarlyAcks = 4096

// position is a lower bound of a consumer's ack floor, from which a deleted consumer is recreated. It follows the
// server's reports. Once a report has shown no pending acks, this process's own acks also advance it, up to the first
// delivery that this process has not acked.
//
// NATS has two numberings. The stream sequence (the reports' fields Stream) identifies a message, and the delivery
// number (the fields Consumer) counts the consumer's deliveries.
//
// For example, a report without pending acks shows that delivery 10 was the message 100, so the floor is 100. The
// deliveries 11 and 12 bring the messages 103 and 107. If 12 is acked first, that ack is early, and the floor stays.
// The ack of 11 then raises the floor to 107.
type position struct {
	floor    uint64 // all of the consumer's messages up to this stream sequence are acked; 0 if none is known
	reported uint64 // the floor in the last report

	next  uint64            // the delivery whose ack advances the floor; 0 until a report has no pending acks
	early map[uint64]uint64 // the stream sequences of acked deliveries after next, by delivery number
}

// ackFloorOf returns the stream sequence up to which all of the consumer's messages are acked, or precede its start.
func ackFloorOf(info *nats.ConsumerInfo) uint64 {
	if info.NumAckPending == 0 {
		return max(info.AckFloor.Stream, info.Delivered.Stream)
	}

	return info.AckFloor.Stream
}

// observe updates the position from a report of the server, which may be older than the latest acks.
func (p *position) observe(info *nats.ConsumerInfo) {
	floor := ackFloorOf(info)
	if floor == 0 && info.AckFloor.Consumer == 0 && info.NumAckPending > 0 {
		return // nothing is acked yet, so 0 means unknown, and must not count as a rewind
	}

	if floor < p.reported { // an operator has rewound the consumer
		*p = position{}
	}

	p.floor = max(p.floor, floor)
	p.reported = floor

	if next := info.Delivered.Consumer + 1; info.NumAckPending == 0 && next > p.next {
		p.next = next
		maps.DeleteFunc(p.early, func(delivery, _ uint64) bool { return delivery < next })
		p.advance()
	}
}

// ack records the ack of a message's first delivery. First deliveries are in the order of the stream.
func (p *position) ack(sequence nats.SequencePair) {
	if p.next == 0 || sequence.Consumer < p.next {
		return
	}

	if len(p.early) >= maxEarlyAcks { // ignore further acks until a report has no pending acks again
		p.next = 0
		p.early = nil

		return
	}

	if p.early == nil {
		p.early = make(map[uint64]uint64)
	}

	p.early[sequence.Consumer] = sequence.Stream
	p.advance()
}

func (p *position) advance() {
	for ; p.early[p.next] != 0; p.next++ {
		p.floor = max(p.floor, p.early[p.next])
		delete(p.early, p.next)
	}
}

// knownFloor returns the floor of the consumer's [position].
func (c *consumer) knownFloor() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.position.floor
}

// resumeConfig returns the configuration of a consumer that continues where a deleted consumer stopped. Without proof
// that the stream's sequences still mean the same messages, the consumer starts at the oldest message: the inbox skips
// duplicates, but cannot recover a skipped event. stream is nil if the old stream is gone or cannot be looked up.
func resumeConfig(deleted *nats.ConsumerInfo, floor uint64, stream *nats.StreamInfo) nats.ConsumerConfig {
	config := deleted.Config
	start := func(policy nats.DeliverPolicy, sequence uint64, at *time.Time) {
		config.DeliverPolicy = policy
		config.OptStartSeq = sequence
		config.OptStartTime = at
	}

	mayBeNewStream := stream == nil || stream.Created.After(deleted.Created) || stream.State.LastSeq < floor

	switch {
	case mayBeNewStream:
		start(nats.DeliverAllPolicy, 0, nil)
	case stream.Config.Retention == nats.WorkQueuePolicy: // allows no other policy, and keeps no acked messages
		start(nats.DeliverAllPolicy, 0, nil)
	case floor > 0:
		start(nats.DeliverByStartSequencePolicy, floor+1, nil)
	// Without a known floor, the old policy applies, unless it would now select a later start.
	case config.DeliverPolicy == nats.DeliverNewPolicy:
		start(nats.DeliverByStartTimePolicy, 0, &deleted.Created)
	case config.DeliverPolicy == nats.DeliverLastPolicy || config.DeliverPolicy == nats.DeliverLastPerSubjectPolicy:
		start(nats.DeliverAllPolicy, 0, nil)
	}

	return config
}
