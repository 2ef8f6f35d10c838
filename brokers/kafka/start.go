package kafka

import (
	"errors"
	"fmt"
	"slices"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

var (
	errExpired   = errors.New("kafka: records were deleted before the group read them")
	errTruncated = errors.New("kafka: the group's offset is beyond the end of the partition")
	errNoOffset  = errors.New("kafka: the group's previous consumer committed no offset for the partition")
)

// deliverAll is the start offset with which feed skips no record.
const deliverAll int64 = 0

// groupOffsets has the group's committed offsets for a topic, by partition. Partitions without an offset are absent.
type groupOffsets map[int32]*sarama.OffsetFetchResponseBlock

// inherited reports whether another kind of consumer has committed offsets. This package's commits carry a stamp.
func (o groupOffsets) inherited() bool {
	for _, block := range o {
		if !topicStamp(block.Metadata).valid() {
			return true
		}
	}

	return false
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

// resolveStartOffset handles a claim for which the group has no offset, or an offset that is out of range. sarama then
// starts at Consumer.Offsets.Initial silently, so this method logs which records are skipped or repeated. It returns
// the first offset to deliver.
func (a *assignment) resolveStartOffset(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim, offsets groupOffsets,
) (int64, error) {
	partition := claim.Partition()
	end := claim.HighWaterMarkOffset()
	committed := offsets[partition]

	var first int64

	switch {
	case claim.InitialOffset() == sarama.OffsetNewest:
		first = a.commitNewestOffset(session, claim)
	case committed == nil && !a.isPreset(): // the user has configured OffsetOldest, and the group has no offset
		return deliverAll, nil
	default:
		if end > 0 { // otherwise the partition has never had a record, and its oldest offset is 0
			var err error
			first, err = a.client.GetOffset(a.topic, partition, sarama.OffsetOldest)
			if err != nil {
				return 0, fmt.Errorf("reading the oldest offset: %w", err)
			}
		}

		a.setOffset(session, partition, first) // so that the next owner notices if retention passes this offset
	}

	a.logStart(partition, first, end, offsets)

	if claim.InitialOffset() == sarama.OffsetOldest {
		return deliverAll, nil // even if retention has just passed some of the fetched records
	}

	return first, nil
}

// logStart logs which records a partition skips or repeats by starting at the offset first. end is the offset after the
// partition's newest record.
func (a *assignment) logStart(partition int32, first, end int64, offsets groupOffsets) {
	committed := offsets[partition]
	fields := a.fields.Add(watermill.LogFields{"kafka_partition": partition, "kafka_start_offset": first})

	switch {
	case committed != nil && committed.Offset < first:
		bridge.LogError(a.logger, "kafka-expired-records", errExpired,
			fields.Add(watermill.LogFields{
				"kafka_committed_offset": committed.Offset,
				"skipped_offsets":        first - committed.Offset,
			}))
	case committed != nil: // the offset is out of range but not too old, so it is beyond the end
		bridge.LogError(a.logger, "kafka-truncated-partition", errTruncated,
			fields.Add(watermill.LogFields{"kafka_committed_offset": committed.Offset}))
	case first >= end: // no existing record will be read, so there is nothing to log
	case offsets.inherited():
		bridge.LogError(a.logger, "kafka-missing-offset", errNoOffset,
			fields.Add(watermill.LogFields{"records": end - first}))
	default:
		preset.Notice(a.logger, "Reading a partition without a committed offset from its oldest record",
			fields.Add(watermill.LogFields{"records": end - first}))
	}
}
