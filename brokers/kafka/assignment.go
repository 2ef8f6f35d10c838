package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

var (
	errRevoked = errors.New("kafka: the partition was revoked")
	errClosing = errors.New("kafka: the subscriber is closing")
)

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

	stamp, previousStamp topicStamp   // the topic's identity in this session and in the previous one; written by Setup
	offsets              groupOffsets // written by Setup

	marked    chan struct{} // signals that an offset is marked for the next commit
	committed sync.WaitGroup

	mu       sync.Mutex
	reserved map[int32]*prefetch.Source // opened by Setup, and not yet taken by ConsumeClaim
}

// Setup prepares the session. It opens a source for each initial partition, all at once, so that they share the window
// (the subscription's unfinished messages) from the beginning. It then reads the topic's stamp, starts to watch the
// topic, and loads the group's offsets. Even after an error, sarama calls Cleanup.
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

func (a *assignment) checkTopic(topic string) error {
	if topic != a.topic {
		return fmt.Errorf("the group assigned topic %q to a member that subscribes to %q: another member has the same "+
			"SubscriberConfig.OverwriteSaramaConfig.Consumer.Group.InstanceId", topic, a.topic)
	}

	return nil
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
