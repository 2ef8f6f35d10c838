package mysql_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// These tests need no Vitess. The sharded keyspaces are in ../vitess.

var byUUID = inbox.WithShardKey(func(msg *message.Message) (string, error) { return msg.UUID, nil })

func TestShardKeyWorksOnOneServer(t *testing.T) {
	t.Parallel()

	db := open(t)
	ib := db.New(t, byUUID, fixture.Consumer("billing"))
	handler := ib.Middleware(writing(db))
	deliver(t, handler, "direct", "direct")

	q := subscribe(t, ib, inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID }))
	q.publish("stored")

	msg := require.Await(t, "the stored message", q.messages)
	_, err := handler(msg)
	require.OK(t, err)
	msg.Ack()

	_, err = handler(message.NewMessage(strings.Repeat("x", 256), nil))
	require.ErrorNames(t, err, "no shard key", "256 bytes")

	db.RequireOnce(t, "direct", "stored")
	require.Equal(t, "rows with their shard keys", db.Int(t, "SELECT COUNT(*) FROM inbox WHERE shard_key = event_id"), 2)
}

func TestShardedMigrationsMatchTheOthers(t *testing.T) {
	t.Parallel()

	describe := func(opts ...inbox.Option) [3]int {
		db := open(t)
		db.New(t, opts...)

		return [3]int{
			db.Int(t, "SELECT MAX(ABS(version)) FROM inbox_migrations"),
			db.Int(t, `SELECT SUM(CRC32(CONCAT_WS(' ', table_name, column_name, column_type, is_nullable, column_default, collation_name)))
				FROM information_schema.columns WHERE table_schema = DATABASE() AND column_name <> 'shard_key'`),
			db.Int(t, `SELECT SUM(CRC32(CONCAT_WS(' ', table_name, index_name, seq_in_index, column_name, non_unique)))
				FROM information_schema.statistics WHERE table_schema = DATABASE() AND index_name <> 'PRIMARY'`),
		}
	}

	require.Equal(t, "version, and checksums of columns and indexes", describe(byUUID), describe())
}

func TestShardKeyIsRefused(t *testing.T) {
	t.Parallel()

	db := open(t)
	plain, sharded := db.New(t), db.New(t, byUUID, inbox.WithTable("sharded"))
	byNumber := inbox.WithShardKey(func(*message.Message) (int64, error) { return 1, nil })

	for table, cause := range map[string]string{"inbox": "created without WithShardKey", "sharded": "returns int64"} {
		ib, err := inbox.New(db.DB, inbox.MySQL, byNumber, inbox.WithTable(table))
		require.OK(t, err)
		require.ErrorNames(t, ib.Migrate(t.Context()), cause)
		require.ErrorNames(t, ib.Ready(t.Context()), cause)
	}

	forgetful, err := inbox.New(db.DB, inbox.MySQL, inbox.WithTable("sharded"))
	require.OK(t, err)
	require.ErrorNames(t, forgetful.Ready(t.Context()), "shard_key")

	_, err = inbox.New(db.DB, inbox.Postgres, byUUID)
	require.ErrorNames(t, err, "WithShardKey", "mysql")
	_, err = inbox.New(db.DB, inbox.MySQL, inbox.WithShardKey[string](nil))
	require.ErrorNames(t, err, "WithShardKey", "nil")
	_, err = sharded.Import(t.Context(), func(func(inbox.Event, error) bool) {})
	require.ErrorNames(t, err, "WithShardKey")
	require.ErrorNames(t, plain.CopyProcessed(t.Context(), sharded, nil), "WithShardKey")
	require.ErrorNames(t, sharded.CopyProcessed(t.Context(), plain, nil), "WithShardKey")
}
