package delivery

import (
	"context"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// goChannel keeps all messages, and delivers them to each new subscription. It ends with its process. Its producer then
// publishes everything that was not handled again, to the next process.
var goChannel = &broker{
	name: "gochannel",
	address: func(t *testing.T, _ string, db *testdb.DB) string {
		t.Helper()
		t.Cleanup(func() { mustClose(t, goChannelAt(db.Schema)) })

		return db.Schema
	},
	publisher: func(addr string, _ watermill.LoggerAdapter) (message.Publisher, error) {
		return goChannelPublisher{goChannelAt(addr)}, nil
	},
	subscriber: func(addr, _ string, _ watermill.LoggerAdapter) (message.Subscriber, error) {
		ctx, cancel := context.WithCancel(context.Background())

		return &goChannelSubscriber{pubSub: goChannelAt(addr), open: ctx, close: cancel}, nil
	},
}

var goChannels sync.Map // by address

// goChannelAt returns this process's Pub/Sub with that address.
func goChannelAt(addr string) *gochannel.GoChannel {
	pubSub, _ := goChannels.LoadOrStore(addr, gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{}))

	return pubSub.(*gochannel.GoChannel)
}

// Closing a GoChannel ends the broker; these two end a client of it.

type goChannelPublisher struct{ *gochannel.GoChannel }

func (goChannelPublisher) Close() error { return nil }

type goChannelSubscriber struct {
	pubSub *gochannel.GoChannel
	open   context.Context
	close  context.CancelFunc
}

func (s *goChannelSubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(s.open, cancel)

	return s.pubSub.Subscribe(ctx, topic)
}

func (s *goChannelSubscriber) Close() error {
	s.close()

	return nil
}
