package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

var (
	errRevoked = errors.New("kafka: the partition was revoked")
	errClosing = errors.New("kafka: the subscriber is closing")
)

// pauseAfter is how long a partition must find no room in the window (the subscription's unfinished messages) before it
// is paused. Until then, records wait in sarama's buffers. Pausing at once would be slow: if all partitions of a client
// are paused, sarama takes 100 ms to notice that one is resumed.
const pauseAfter = 250 * time.Millisecond

// assignment has this member's partitions during one session of the consumer group. sarama calls Setup, then
// ConsumeClaim for each partition concurrently, then Cleanup, and then commits what is marked. With a cooperative
// strategy, partitions also come and go in between, each time with a new ConsumeClaim.
type assignment struct {
	*consumer
	subscribed context.Context // ends with the Subscribe
	client     sarama.Client
	group      sarama.ConsumerGroup
	endSession context.CancelFunc
	background *sync.WaitGroup // goroutines that may block until the client is closed

	stamp, previousStamp topicStamp   // tell a recreated topic from its predecessor; written by Setup
	offsets              groupOffsets // written by Setup

	marked    chan struct{} // signals that an offset is marked for the next commit
	committed sync.WaitGroup

	mu       sync.Mutex
	reserved map[int32]*prefetch.Source // opened by Setup, and not yet taken by ConsumeClaim
}

// Setup opens a source for each initial partition, all at once, so that they share the window from the beginning. Even
// after an error, sarama calls Cleanup.
func (a *assignment) Setup(session sarama.ConsumerGroupSession) error {
	partitions := session.Claims()[a.topic]
	a.reserved = a.openSources(session, partitions...)

	a.marked = make(chan struct{}, 1)
	// Without AutoCommit, commit each marked offset immediately, as Watermill's subscriber does.
	if !a.config.OverwriteSaramaConfig.Consumer.Offsets.AutoCommit.Enable {
		a.committed.Go(func() {
			for range a.marked {
				session.Commit()
			}
		})
	}

	for topic := range session.Claims() {
		if err := a.checkTopic(topic); err != nil {
			return err
		}
	}

	state, err := a.fetchState(session)
	if err != nil {
		return fmt.Errorf("reading the topic's id: %w", err)
	}

	a.stamp = state.stamp
	a.previousStamp = a.lastStamp
	a.background.Go(func() { a.watch(session) })

	a.offsets, err = a.loadOffsets(session, partitions...)

	// Keep the old stamp after a failure, so that the next session still notices a recreated topic and rewinds it.
	if a.stamp != "" && (err == nil || errors.Is(err, errRecreated)) {
		a.lastStamp = a.stamp
	}

	if err == nil && state.problem == nil {
		a.health.Regained()
	}

	return err
}

// loadOffsets returns the group's offsets before these partitions are read. If the topic was recreated, it rewinds the
// partitions and returns errRecreated.
func (a *assignment) loadOffsets(session sarama.ConsumerGroupSession, partitions ...int32) (groupOffsets, error) {
	if len(partitions) == 0 {
		return groupOffsets{}, nil
	}

	offsets, err := a.fetchOffsets(partitions...)
	if err != nil {
		return nil, fmt.Errorf("reading the group's offsets: %w", err)
	}

	return offsets, a.rewindRecreated(session, offsets, partitions...)
}

func (a *assignment) checkTopic(topic string) error {
	if topic != a.topic {
		return fmt.Errorf("the group assigned topic %q to a member that subscribes to %q: another member has the same "+
			"SubscriberConfig.OverwriteSaramaConfig.Consumer.Group.InstanceId", topic, a.topic)
	}

	return nil
}

func (a *assignment) openSources(session sarama.ConsumerGroupSession, partitions ...int32) map[int32]*prefetch.Source {
	opts := make([]prefetch.SourceOptions, len(partitions))

	for i, partition := range partitions {
		opts[i].Mark = func(next int64) {
			session.MarkOffset(a.topic, partition, next, string(a.stamp))
			wait.Signal(a.marked)
		}
	}

	sources := make(map[int32]*prefetch.Source, len(partitions))
	opened := a.subscription.Open(opts...)

	for i, partition := range partitions {
		sources[partition] = opened[i]
	}

	return sources
}

// takeSource returns the source that Setup reserved for the claim, or opens a source for a partition that was assigned
// later. A source ends with its claim, so a partition that comes back gets a new source. It also returns the group's
// offsets at the time of the assignment.
func (a *assignment) takeSource(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
) (*prefetch.Source, groupOffsets, error) {
	if err := a.checkTopic(claim.Topic()); err != nil {
		return nil, nil, err
	}

	partition := claim.Partition()

	a.mu.Lock()
	src, ok := a.reserved[partition]
	delete(a.reserved, partition)
	a.mu.Unlock()

	if ok {
		return src, a.offsets, nil
	}

	offsets, err := a.loadOffsets(session, partition)
	if err != nil {
		return nil, nil, err
	}

	return a.openSources(session, partition)[partition], offsets, nil
}

// Cleanup waits for the last commit.
func (a *assignment) Cleanup(sarama.ConsumerGroupSession) error {
	for _, src := range a.reserved { // in case ConsumeClaim was not called for some partitions
		src.Drop(errRevoked)
	}

	close(a.marked)
	a.committed.Wait()

	return nil
}

// ConsumeClaim feeds the window from a partition until the partition is revoked or the Subscribe ends.
func (a *assignment) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	records := claim.Messages()

	// Empty the channel: a tracer between sarama and this package would otherwise block on sending a record.
	defer func() {
		go func() {
			for range records { //revive:disable-line:empty-block // until it is closed
			}
		}()
	}()

	src, offsets, err := a.takeSource(session, claim)
	if err != nil {
		return err // an error ends the session
	}

	first := deliverAll

	if lacksValidOffset(claim) {
		first, err = a.resolveStartOffset(session, claim, offsets)
		if err != nil {
			src.Drop(errRevoked)

			return err
		}
	}

	a.feed(src, session, claim, records, first)
	a.release(session, src, claim.Partition())

	return nil
}

// lacksValidOffset reports whether the group has no offset for the claim's partition, or an offset that is out of
// range. sarama then starts the claim at OffsetNewest or OffsetOldest, which are negative.
func lacksValidOffset(claim sarama.ConsumerGroupClaim) bool { return claim.InitialOffset() < 0 }

// release waits for the partition's running handlers. They keep their contexts for a third of handlerTimeout, because
// the group gives the partition to no other member meanwhile. If the group has already removed this member, the
// contexts end at once.
func (a *assignment) release(session sarama.ConsumerGroupSession, src *prefetch.Source, partition int32) {
	why := errRevoked
	grace := a.handlerTimeout() / 3

	switch {
	case a.subscribed.Err() != nil:
		why = errClosing
	case isRemoval(context.Cause(session.Context())):
		grace = 0
	}

	fields := a.fields.Add(watermill.LogFields{"kafka_partition": partition, "reason": why.Error()})
	a.logger.Debug("Releasing a partition", fields)

	abandoned := src.Drain(why, grace, a.handlerTimeout())
	if abandoned > 0 {
		a.logger.Info("Partition released while handlers are running",
			fields.Add(watermill.LogFields{"running": abandoned}))
	}
}

// isRemoval reports whether the cause of a session's end says that the group has continued without this member.
func isRemoval(cause error) bool {
	return isAny(cause, sarama.ErrUnknownMemberId, sarama.ErrIllegalGeneration, sarama.ErrFencedInstancedId)
}

// feed moves the records from the offset first onwards into the window, until the claim or the session ends.
func (a *assignment) feed(
	src *prefetch.Source, session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
	records <-chan *sarama.ConsumerMessage, first int64,
) {
	ended := session.Context().Done()
	mustReset := lacksValidOffset(claim)

	for session.Context().Err() == nil { // check first: select would choose at random
		select {
		case record, ok := <-records:
			if !ok {
				return
			}

			if record.Offset < first { // published before the group began
				continue
			}

			// Move the group's offset to the first record. An offset that is out of range may be higher than that, and
			// MarkOffset would never lower it.
			if mustReset {
				session.ResetOffset(a.topic, record.Partition, record.Offset, string(a.stamp))

				mustReset = false
			}

			entry := src.Prepare(a.delivery(record))
			a.warnOfSplitKey(entry.Key(), record)

			if src.Offer(entry) {
				continue
			}

			if !a.waitForRoom(src, entry, ended, claim.Partition()) {
				return
			}
		case <-ended:
			return
		}
	}
}

// commitNewestOffset makes a group without a valid offset begin with the next published record, and returns that
// record's offset. sarama may begin with an older record, and does not say which, so feed skips the older records. The
// offset is committed before any delivery. Otherwise the partition's next owner would start at a newer offset, and skip
// records that nobody has acked.
func (a *assignment) commitNewestOffset(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
) (first int64) {
	first = claim.HighWaterMarkOffset()
	a.setOffset(session, claim.Partition(), first)

	for session.Context().Err() == nil {
		session.Commit() // does not say whether it succeeded

		err := a.checkCommitted(claim.Partition(), first)
		if err == nil {
			break
		}

		if session.Context().Err() == nil { // otherwise a rebalance has interrupted the commit
			err = fmt.Errorf("committing the group's first offset of partition %d: %w", claim.Partition(), err)
			a.logClientError(err)
		}

		wait.Sleep(session.Context(), a.config.ReconnectRetrySleep)
	}

	return first
}

func (a *assignment) setOffset(session sarama.ConsumerGroupSession, partition int32, offset int64) {
	session.MarkOffset(a.topic, partition, offset, string(a.stamp))  // can only raise the offset
	session.ResetOffset(a.topic, partition, offset, string(a.stamp)) // can only lower the offset
}

// checkCommitted returns an error unless the group has committed this offset.
func (a *assignment) checkCommitted(partition int32, offset int64) error {
	offsets, err := a.fetchOffsets(partition)
	if err != nil {
		return err
	}

	if committed := offsets[partition]; committed == nil || committed.Offset != offset {
		return fmt.Errorf("offset %d is not committed", offset)
	}

	return nil
}

// waitForRoom offers an entry until it is added, and returns false if the session ends before. If it takes long, the
// partition is paused meanwhile.
func (a *assignment) waitForRoom(
	src *prefetch.Source, entry *prefetch.Entry, ended <-chan struct{}, partition int32,
) bool {
	full := time.After(pauseAfter)

	for {
		select {
		case <-src.Room():
			if src.Offer(entry) {
				return true
			}
		case <-full: // fires only once, so Resume is deferred only once
			partitions := map[string][]int32{a.topic: {partition}}

			a.group.Pause(partitions)
			defer a.group.Resume(partitions)
		case <-ended:
			return false
		}
	}
}
