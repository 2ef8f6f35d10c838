package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
)

// stampCheckInterval is how often a session checks whether its topic was recreated.
const stampCheckInterval = 5 * time.Second

var errRecreated = errors.New("kafka: the topic was deleted and created again")

// topicStamp identifies one incarnation of a topic, as "cluster id/topic name#topic id". It is empty if the topic does not
// exist or has no id, as before Kafka 2.8.
//
// sarama fetches by topic name. If a topic is recreated, it continues at its old offset, skips the new records below it,
// and commits. So every commit carries the stamp as its metadata, and whichever member gets the partition next can tell
// that the offset is wrong, even after a crash.
type topicStamp string

// replaces reports whether committed belongs to another incarnation of this topic. Offsets that a mirroring tool has
// translated from another cluster or topic are valid.
func (s topicStamp) replaces(committed topicStamp) bool {
	name, _, stamped := strings.Cut(string(s), "#")

	return stamped && committed != s && strings.HasPrefix(string(committed), name+"#")
}

func (a *assignment) fetchStamp() (topicStamp, error) {
	coordinator, err := a.client.Coordinator(a.config.ConsumerGroup) // the one broker that a session needs anyway
	if err != nil {
		return "", err
	}

	metadata, err := coordinator.GetMetadata(sarama.NewMetadataRequest(a.client.Config().Version, []string{a.topic}))
	if err != nil {
		return "", err
	}

	if metadata.ClusterID == nil || len(metadata.Topics) != 1 || metadata.Topics[0].Uuid == (sarama.Uuid{}) {
		return "", nil
	}

	return topicStamp(fmt.Sprintf("%s/%s#%s", *metadata.ClusterID, a.topic, metadata.Topics[0].Uuid)), nil
}

// watchStamp ends the session when the topic has a new stamp. The next session rewinds the offsets.
func (a *assignment) watchStamp(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(stampCheckInterval):
		}

		if current, err := a.fetchStamp(); err == nil && current != "" && current != a.stamp {
			a.endSession()

			return
		}
	}
}

// rewindRecreated moves offsets that were committed for a deleted topic to the oldest record. It returns errRecreated if
// there were any, because a claim that has already started keeps its position until the session ends.
func (a *assignment) rewindRecreated(session sarama.ConsumerGroupSession, partitions ...int32) error {
	if a.stamp == "" || len(partitions) == 0 {
		return nil
	}

	offsets, err := a.fetchOffsets(partitions...)
	if err != nil {
		return fmt.Errorf("reading the group's offsets: %w", err)
	}

	var rewound []int32

	for _, partition := range partitions {
		if committed := offsets.GetBlock(a.topic, partition); committed == nil || !a.stamp.replaces(topicStamp(committed.Metadata)) {
			continue
		}

		oldest, err := a.client.GetOffset(a.topic, partition, sarama.OffsetOldest)
		if err != nil {
			return fmt.Errorf("reading the oldest offset of partition %d: %w", partition, err)
		}

		a.setOffset(session, partition, oldest)
		rewound = append(rewound, partition)
	}

	if len(rewound) == 0 {
		return nil
	}

	session.Commit()
	a.logger.Error("Reading the topic again from its start; if event ids are offsets, give the new topic a new inbox.WithSource",
		errRecreated, a.fields.Add(watermill.LogFields{"kafka_partitions": rewound}))

	return errRecreated
}
