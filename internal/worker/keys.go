package worker

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
)

// sequenceKey is the ordering key of [Settings].Sequence. Stored messages have its hash, so it must not change.
const sequenceKey = "\x00sequence"

var errOrderAcrossShards = errors.New("inbox: shards cannot keep a common order, so with WithShardKey an ordering key " +
	"must be the shard key, or begin with the shard key and a slash")

// orderingKeyOf returns the ordering key of a message that has just arrived: that of WithOrderingKey or, with WithStoreOnFailure,
// that of the broker's subscriber.
func (s *subscription) orderingKeyOf(msg *message.Message, shardKey store.ShardKey) (store.OrderingKey, error) {
	var (
		ticket = ticketOf(msg)
		key    string
	)

	switch {
	case s.settings.OrderingKey != nil:
		if key = s.settings.OrderingKey(msg); !staysOnShard(key, shardKey) {
			return 0, errOrderAcrossShards
		}
	case !s.settings.StoreOnFailure || s.settings.Unordered:
		return 0, nil
	case ticket.Key() != "":
		key = ticket.Key()
	case s.settings.Sequence:
		key = sequenceKey
	}

	if key != "" && key != ticket.Key() { // a failure in the ticket's line would return the message to the broker, out of its order
		ordering.FromContext(msg.Context()).KeepNext()
	}

	if !staysOnShard(key, shardKey) { // the user has not asked for this key, so it orders only the messages of one shard key
		key = fmt.Sprint(shardKey, "/", key)
	}

	return store.OrderingKeyOf(s.queue, key), nil
}

// staysOnShard reports whether all messages with this ordering key must have this shard key.
func staysOnShard(orderingKey string, shardKey store.ShardKey) bool {
	return shardKey == nil || orderingKey == "" || strings.HasPrefix(orderingKey+"/", fmt.Sprint(shardKey)+"/")
}

// ticketOf returns the ticket of a broker's message. An in-memory Pub/Sub may pass on the context of another message, with that
// message's ticket.
func ticketOf(arrived *message.Message) *ordering.Ticket {
	if ticket := ordering.FromContext(arrived.Context()); ticket.BelongsTo(arrived) {
		return ticket
	}

	return ordering.Unordered
}
