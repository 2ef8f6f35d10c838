package nats

import "time"

const (
	// shareInterval is how often a subscription compares what it holds with its share.
	shareInterval      = 250 * time.Millisecond
	intervalsPerSecond = int(time.Second / shareInterval)
	// averagedDeliveries is the number of deliveries over which [shareEstimate] averages the gap between their numbers.
	averagedDeliveries = 64
	// maxGap keeps the deliveries during a lost connection from counting as many members.
	maxGap = 16
	// otherWeight counts another member as less than one, so that chance alone seldom makes a member exceed its share.
	otherWeight = 0.75
)

// shareEstimate estimates a subscription's share of its consumer's unacked messages. The server does not report the
// members of a queue group, but it numbers the deliveries to all of them. The average gap between the numbers that one
// member sees is therefore the number of other members. For example, the numbers 1, 4 and 7 have gaps of 2.
type shareEstimate struct {
	lastNumber     uint64  // the number of the latest delivery
	otherMembers   float64 // the average gap
	quietIntervals int     // intervals since the latest delivery, up to a second
	recentStarts   int     // messages that have entered the window in about the last second
}

// noteDelivery updates the estimate with a delivery's sequence number in the consumer.
func (e *shareEstimate) noteDelivery(number uint64) {
	if e.lastNumber > 0 && number > e.lastNumber { // a recreated consumer counts from 1
		gap := float64(min(number-e.lastNumber-1, maxGap))
		weight := float64(1+e.quietIntervals) / averagedDeliveries // members may have joined during a silence
		e.otherMembers += weight * (gap - e.otherMembers)
	}

	e.lastNumber = number
	e.quietIntervals = 0
}

// noteStart counts a message that has entered the window, the set of messages in flight.
func (e *shareEstimate) noteStart() { e.recentStarts++ }

// endInterval lets recentStarts decay, and counts the time since the latest delivery. It is called once per
// shareInterval.
func (e *shareEstimate) endInterval() {
	e.recentStarts = e.recentStarts * (intervalsPerSecond - 1) / intervalsPerSecond
	e.quietIntervals = min(e.quietIntervals+1, intervalsPerSecond)
}

// reserve returns how many waiting messages the subscription keeps in any case, because it will start them soon. It
// always keeps the first message, which consumer.feed may be adding to the window.
func (e *shareEstimate) reserve() int { return max(e.recentStarts, 1) }

// needsProbe reports whether a second has passed without a delivery. Only a delivery can reveal a new member, so the
// subscription then gives a message back to the server, which delivers it again.
func (e *shareEstimate) needsProbe() bool { return e.quietIntervals == intervalsPerSecond }

// mayHaveSurplus reports whether it is worth asking the server for its count. held is the number of the subscription's
// unacked messages, and waiting is how many of them are not in the window yet.
func (e *shareEstimate) mayHaveSurplus(held, waiting int) bool {
	if waiting <= e.reserve() {
		return false
	}

	alone := e.otherMembers*float64(held) < 1 // the other members would not be owed a whole message

	return !alone || e.needsProbe()
}

// surplus returns how many of the held messages exceed the subscription's share of all unacked messages. The result is
// at least 1 if a probe is due.
func (e *shareEstimate) surplus(held, unacked int) int {
	members := 1 + otherWeight*e.otherMembers
	share := float64(max(unacked, held)) / members // the server's count is more recent, and may be lower

	surplus := int(float64(held) - share)
	if e.needsProbe() {
		return max(surplus, 1)
	}

	return max(surplus, 0)
}
