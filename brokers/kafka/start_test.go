package kafka

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
)

// unreadPartition has the records 3 to 9, and no committed offset.
type unreadPartition struct {
	sarama.Client
	sarama.ConsumerGroupClaim
	sarama.ConsumerGroupSession
	marked int64
}

func (*unreadPartition) Partition() int32 { return 0 }

func (*unreadPartition) InitialOffset() int64 { return sarama.OffsetOldest }

func (*unreadPartition) HighWaterMarkOffset() int64 { return 10 }

func (*unreadPartition) GetOffset(string, int32, int64) (int64, error) { return 3, nil }

func (p *unreadPartition) MarkOffset(_ string, _ int32, offset int64, _ string) {
	p.marked = max(p.marked, offset)
}

func (p *unreadPartition) ResetOffset(_ string, _ int32, offset int64, _ string) {
	p.marked = min(p.marked, offset)
}

// On a real broker, the first record soon corrects a wrong mark, which hides the loss that an earlier crash would cause.
func TestANewGroupMarksTheStartOfItsBacklog(t *testing.T) {
	t.Parallel()

	s, err := NewDurableSubscriber("kafka.invalid:9092", "billing", WithLogger(watermill.NopLogger{}))
	if err != nil {
		t.Fatal(err)
	}

	partition := &unreadPartition{}
	a := &assignment{consumer: &consumer{Subscriber: s}, client: partition}

	if _, err := a.resolveStartOffset(partition, partition, nil); err != nil {
		t.Fatal(err)
	}

	if partition.marked != 3 {
		t.Errorf("offset %d is marked, want 3", partition.marked)
	}
}
