package kafka

import (
	"fmt"
	"slices"

	"github.com/IBM/sarama"
)

// groupOffsets has the group's committed offsets for a topic, by partition. Partitions without an offset are absent.
type groupOffsets map[int32]*sarama.OffsetFetchResponseBlock

// inherited reports whether another kind of consumer has committed offsets. This package's commits have a [topicStamp]
// as their metadata.
func (o groupOffsets) inherited() bool {
	for _, block := range o {
		if !topicStamp(block.Metadata).valid() {
			return true
		}
	}

	return false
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

// fetchOffsets returns the offsets of these partitions, and of the topic's other known partitions.
func (a *assignment) fetchOffsets(partitions ...int32) (groupOffsets, error) {
	admin, err := sarama.NewClusterAdminFromClient(a.client) // not closed, since that would close the client
	if err != nil {
		return nil, err
	}

	others, _ := a.client.Partitions(a.topic) // from the client's cache
	all := slices.Concat(partitions, others)
	slices.Sort(all)
	all = slices.Compact(all)

	answer, err := admin.ListConsumerGroupOffsets(a.config.ConsumerGroup, map[string][]int32{a.topic: all})
	if err != nil {
		return nil, err
	}

	offsets := make(groupOffsets)

	for _, partition := range all {
		if block := answer.GetBlock(a.topic, partition); block != nil && block.Offset >= 0 {
			offsets[partition] = block
		}
	}

	return offsets, nil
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
