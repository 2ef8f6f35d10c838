package kafka

import (
	"errors"
	"fmt"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

var (
	errExpired   = errors.New("kafka: records were deleted before the group read them")
	errTruncated = errors.New("kafka: the group's offset is beyond the end of the partition")
	errNoOffset  = errors.New("kafka: the group's previous consumer committed no offset for the partition")
)

// deliverAll is the start offset with which feed skips no record.
const deliverAll int64 = 0

// resolveStartOffset returns the first offset to deliver from a partition for which the group has no offset, or an
// offset that is out of range. sarama then starts at Consumer.Offsets.Initial, the newest or the oldest record, without
// saying so. resolveStartOffset makes that start the group's offset, and logs which records are skipped or repeated.
//
// It does neither if the group has no offset, and the user of NewSubscriber has configured OffsetOldest.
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
