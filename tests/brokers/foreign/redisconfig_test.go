package foreign_test

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"
)

// redisConfig also reads entries from producers that do not use Watermill. docs/other-brokers.md offers this file for copying.
func redisConfig(client redis.UniversalClient, consumer string) redisstream.SubscriberConfig {
	return redisstream.SubscriberConfig{
		Client:          clientWithIDs{client},
		Unmarshaller:    entryUnmarshaler{},
		ConsumerGroup:   consumer,
		NackResendSleep: time.Second,
		MaxIdleTime:     10 * time.Minute,
	}
}

// clientWithIDs adds the id of each entry to its fields, since the unmarshaler gets nothing else.
type clientWithIDs struct{ redis.UniversalClient }

func (c clientWithIDs) XReadGroup(ctx context.Context, args *redis.XReadGroupArgs) *redis.XStreamSliceCmd {
	read := c.UniversalClient.XReadGroup(ctx, args)
	for _, stream := range read.Val() {
		addIDs(stream.Messages)
	}

	return read
}

func (c clientWithIDs) XClaim(ctx context.Context, args *redis.XClaimArgs) *redis.XMessageSliceCmd {
	claimed := c.UniversalClient.XClaim(ctx, args)
	addIDs(claimed.Val())

	return claimed
}

func addIDs(entries []redis.XMessage) {
	for _, entry := range entries {
		entry.Values["redis_id"] = entry.ID
	}
}

type entryUnmarshaler struct {
	redisstream.DefaultMarshallerUnmarshaller
}

func (u entryUnmarshaler) Unmarshal(fields map[string]any) (*message.Message, error) {
	if _, ok := fields[redisstream.UUIDHeaderKey]; ok { // published by Watermill
		return u.DefaultMarshallerUnmarshaller.Unmarshal(fields)
	}

	msg := message.NewMessage("", nil)

	for name, value := range fields {
		switch text, _ := value.(string); name {
		case "redis_id":
			msg.UUID = text
		case "payload":
			msg.Payload = message.Payload(text)
		default:
			msg.Metadata.Set(name, text)
		}
	}

	return msg, nil
}
