package kafka

import (
	"testing"

	"github.com/IBM/sarama"
)

func TestThePresetLeavesOffsetRetentionToTheClusterAndReadsCommittedRecords(t *testing.T) {
	t.Parallel()

	s, err := NewDurableSubscriber("kafka.invalid:9092", "billing") // only Subscribe connects
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = s.Close() }()

	config := s.config.OverwriteSaramaConfig.Consumer
	if config.IsolationLevel != sarama.ReadCommitted {
		t.Error("records of aborted transactions are delivered")
	}

	if retention := config.Offsets.Retention; retention != 0 {
		t.Errorf("the group's offsets expire after %s", retention)
	}
}
