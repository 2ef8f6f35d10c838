package kafka

import (
	"errors"
	"fmt"
	"strings"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

var errRecreated = errors.New("kafka: the topic was deleted and created again")

// topicStamp identifies one incarnation of a topic, as "cluster id/topic name#topic id". It is empty if the topic does
// not exist or has no id, as before Kafka 2.8.
//
// sarama fetches by topic name. If a topic is recreated, it continues at its old offset, skips the new records below
// it, and commits. So every commit carries the stamp as its metadata, and whichever member gets the partition next can
// tell that the offset is wrong, even after a crash.
type topicStamp string

// replaces reports whether committed belongs to another incarnation of this topic. It is false for the stamp of another
// cluster or topic, because offsets that a mirroring tool has translated from there are valid.
func (s topicStamp) replaces(committed topicStamp) bool {
	name, _, stamped := strings.Cut(string(s), "#")

	return stamped && committed != s && strings.HasPrefix(string(committed), name+"#")
}

func newStamp(clusterID *string, topic *sarama.TopicMetadata) topicStamp {
	if clusterID == nil || topic.Uuid == (sarama.Uuid{}) {
		return ""
	}

	return topicStamp(fmt.Sprintf("%s/%s#%s", *clusterID, topic.Name, topic.Uuid))
}

// valid reports whether s has the form of a stamp. Other kinds of consumers commit other metadata, or none.
func (s topicStamp) valid() bool { return strings.Contains(string(s), "#") }

// rewindRecreated moves partitions to their oldest record if the topic was recreated since they were last read. It
// compares the current stamp with the stamp in each partition's committed offset. Kafka deletes a topic's offsets with
// the topic, so for a partition without an offset, it uses the stamp of this member's previous session.
//
// It returns errRecreated if it has rewound a partition. That ends the session, which is necessary because sarama keeps
// its position in a partition that it has already begun to read.
func (a *assignment) rewindRecreated(
	session sarama.ConsumerGroupSession, offsets groupOffsets, partitions ...int32,
) error {
	var rewound []int32

	for _, partition := range partitions {
		previous := a.previousStamp
		if committed := offsets[partition]; committed != nil {
			previous = topicStamp(committed.Metadata)
		}

		if !a.stamp.replaces(previous) {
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
	bridge.LogError(a.logger, "kafka-topic-recreated", errRecreated,
		a.fields.Add(watermill.LogFields{"kafka_partitions": rewound}))

	return errRecreated
}
