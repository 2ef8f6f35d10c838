package kafka

import (
	"hash/maphash"
	"sync"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// warnOfSplitKey logs the first record whose ordering key has also arrived on another partition.
func (c *consumer) warnOfSplitKey(key string, record *sarama.ConsumerMessage) {
	if other, split := c.keyPartitions.observe(key, record.Partition); split {
		bridge.LogError(c.logger, "kafka-split-key", nil,
			c.fields.Add(delivery{c, record}.Fields()).Add(watermill.LogFields{"kafka_other_partition": other}))
	}
}

// keyPartitions remembers the partitions of recent ordering keys, in 64 kB. A key replaces any other key in its slot,
// which can only delay a detection. It is safe for concurrent use.
type keyPartitions struct {
	mu    sync.Mutex
	found bool
	slots [4096]keyPartition
}

type keyPartition struct {
	hash      uint64
	partition int32
}

var keySeed = maphash.MakeSeed()

// observe records the partition of a key. The first time that any key changes its partition, it returns the previous
// partition and true.
func (k *keyPartitions) observe(key string, partition int32) (previous int32, split bool) {
	if key == "" {
		return 0, false
	}

	hash := maphash.String(keySeed, key)

	k.mu.Lock()
	defer k.mu.Unlock()

	slot := &k.slots[hash%uint64(len(k.slots))]
	if !k.found && slot.hash == hash && slot.partition != partition {
		k.found = true

		return slot.partition, true
	}

	*slot = keyPartition{hash: hash, partition: partition}

	return 0, false
}
