package relay

import (
	"context"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

// oneShard is a sharded engine whose only shard has all keys.
type oneShard struct {
	storetest.Engine
	store.Sharder
}

func (oneShard) ListShards(context.Context, store.Connection) ([]string, error) {
	return []string{"-"}, nil
}

// A resend knows its event's shard, whereas a delivery knows only the shard key.
func TestAShardsChangesStayOrderedByKey(t *testing.T) {
	t.Parallel()

	db := store.New(storetest.New(t, storetest.Engine{}).Pool, oneShard{}, store.Tables{}, store.Settings{Logger: watermill.NopLogger{}})

	shards, err := db.Shards(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	byShard, err := (&Relay{DB: db}).groupByShard(t.Context(), []change{
		{event: store.Event{Key: identity.Key{1}, ShardKey: "a"}},
		{event: store.Event{Key: identity.Key{2}}, shard: shards[0]},
		{event: store.Event{Key: identity.Key{3}, ShardKey: "b"}},
	})

	var order []byte
	for _, c := range byShard[shards[0]] {
		order = append(order, c.event.Key[0])
	}

	if err != nil || !slices.Equal(order, []byte{1, 2, 3}) {
		t.Errorf("the keys are in the order %v, with the error %v", order, err)
	}
}
