package inbox

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/engines/mysql"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// WithShardKey puts each event's rows on the shard of its business data, in a sharded Vitess keyspace. fn returns the
// value of the sharding column in the rows that the handler writes, and must return the same value for every delivery
// of an event; [Inbox.Run] and [Inbox.Check] sample the latest events for violations. A string has 1 to 255 bytes. If
// fn fails, the message is nacked; with [Inbox.Subscriber] it becomes a dead letter instead. By default, the tables
// have no shard key.
//
// The option needs the dialect [MySQL] and tables that were created with it. It also works without Vitess, and on a
// keyspace that is not sharded yet. Handlers do not share transactions, whatever [WithBatching] says. An ordering key
// must be the shard key, or begin with the shard key and a slash. [Inbox.Import] and copying are refused. The page
// [Scale] has the set-up.
//
// [Scale]: https://github.com/watermill-inbox/inbox/blob/main/docs/scale.md#vitess
func WithShardKey[K int64 | string](fn func(*message.Message) (K, error)) Option {
	return optionFunc(func(c *config) error {
		switch {
		case fn == nil:
			return errors.New("WithShardKey: function is nil")
		case c.engine.Name() != MySQL.String():
			return fmt.Errorf("WithShardKey needs the dialect mysql, not %s: use Pick for several databases", c.engine.Name())
		}

		_, isText := any(*new(K)).(string)
		c.engine = mysql.Sharded{TextKeys: isText}
		c.shardKey = func(msg *message.Message) (store.ShardKey, error) { return fn(msg) }

		return nil
	})
}

// setShardKey does nothing without WithShardKey.
func (c *config) setShardKey(event *store.Event, msg *message.Message) error {
	if c.shardKey == nil {
		return nil
	}

	key, err := c.shardKey(msg)
	if text, ok := key.(string); ok && err == nil && (text == "" || len(text) > mysql.MaxShardKeyBytes) {
		err = fmt.Errorf("the key has %d bytes instead of 1 to %d", len(text), mysql.MaxShardKeyBytes)
	}

	if err != nil { // not wrapped: an ErrSkip must not drop the message
		return fmt.Errorf("inbox: %w: event %s: WithShardKey: %s", store.ErrNoShardKey, event.Event, identity.LastError(err))
	}

	event.SetShardKey(key)

	return nil
}

var (
	errShardedImport = errors.New("inbox: Import does not work with WithShardKey, because an event without its message has no shard key")
	errShardedCopy   = errors.New("inbox: copying does not work with WithShardKey: move the tables with Vitess's MoveTables or Reshard")
)
