package kafka

import (
	"context"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Watermill's package has functions that read a record's coordinates from the context of a message, but does not export
// the context keys. Handlers use these functions, so keyOf finds the keys by calling each function with a context that
// records the key.
var (
	partitionKey = keyOf(wmkafka.MessagePartitionFromCtx)
	offsetKey    = keyOf(wmkafka.MessagePartitionOffsetFromCtx)
	timestampKey = keyOf(wmkafka.MessageTimestampFromCtx)
	recordKey    = keyOf(wmkafka.MessageKeyFromCtx)
)

// An inbox stores these values with a message, so that its retries have them too. The names are stored in the database,
// so they must not change.
func init() {
	bridge.StoreContextValue[int32]("kafka.partition", partitionKey)
	bridge.StoreContextValue[int64]("kafka.offset", offsetKey)
	bridge.StoreContextValue[time.Time]("kafka.timestamp", timestampKey)
	bridge.StoreContextValue[[]byte]("kafka.key", recordKey)
}

func keyOf[T any](read func(context.Context) (T, bool)) any {
	asked := asking{Context: context.Background()}
	_, _ = read(&asked)

	return asked.key
}

// asking remembers the key that it was asked for.
type asking struct {
	context.Context
	key any
}

func (a *asking) Value(key any) any {
	a.key = key

	return nil
}

// recordContext is a context with the coordinates of a record. It is one value instead of four nested contexts.
type recordContext struct {
	context.Context
	record *sarama.ConsumerMessage
}

func (c recordContext) Value(key any) any {
	switch key {
	case partitionKey:
		return c.record.Partition
	case offsetKey:
		return c.record.Offset
	case timestampKey:
		return c.record.Timestamp
	case recordKey:
		return c.record.Key
	default:
		return c.Context.Value(key)
	}
}
