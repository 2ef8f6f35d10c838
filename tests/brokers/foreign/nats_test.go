package foreign_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmjetstream "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// duplicateWindow is how long the server drops messages with an Nats-Msg-Id that it knows. This is the shortest that it
// allows.
const duplicateWindow = 100 * time.Millisecond

// openNATS creates a stream that is read with Watermill's package nats.
func openNATS(t *testing.T) *topic {
	t.Helper()

	on, url := natsTopic(t)
	on.publisher = func(log watermill.LoggerAdapter) (message.Publisher, error) {
		return watermillnats.NewPublisher(wmnats.PublisherConfig{URL: url}, log)
	}
	on.subscriber = func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
		return watermillnats.NewSubscriber(wmnats.SubscriberConfig{
			URL:              url,
			Unmarshaler:      nats.Unmarshaler{},
			QueueGroupPrefix: group,
			NakDelay:         wmnats.NewStaticDelay(20 * time.Millisecond),
			JetStream: wmnats.JetStreamConfig{
				DurablePrefix:    group,
				SubscribeOptions: []natsgo.SubOpt{natsgo.AckExplicit(), natsgo.ManualAck(), natsgo.DeliverAll()},
			},
		}, log)
	}

	return on
}

// openJetStream creates a stream that is read with Watermill's package jetstream.
func openJetStream(t *testing.T) *topic {
	t.Helper()

	on, url := natsTopic(t)
	on.publisher = func(log watermill.LoggerAdapter) (message.Publisher, error) {
		return wmjetstream.NewPublisher(wmjetstream.PublisherConfig{URL: url, Logger: log})
	}
	on.subscriber = func(_ string, log watermill.LoggerAdapter) (message.Subscriber, error) {
		return wmjetstream.NewSubscriber(wmjetstream.SubscriberConfig{
			URL:         url,
			Logger:      log,
			Unmarshaler: nats.JetStreamUnmarshaler{},
			NakDelay:    wmjetstream.NewStaticDelay(20 * time.Millisecond),
		})
	}

	return on
}

func natsTopic(t *testing.T) (on *topic, url string) {
	t.Helper()

	url = servers.Addr(t, "nats")

	name := clients.NewName()

	_, js := clients.NATS(t, url)
	_, err := js.AddStream(&natsgo.StreamConfig{Name: name, Subjects: []string{name}, Duplicates: duplicateWindow})
	require.OK(t, err)

	return &topic{
		name:    name,
		eventID: nats.EventID,
		send: func(t *testing.T, messages ...foreign) {
			t.Helper()

			for _, m := range messages {
				header := make(natsgo.Header)
				for key, value := range m.headers {
					header.Set(key, value)
				}

				if m.id != "" {
					header.Set(natsgo.MsgIdHdr, m.id)
				}

				publishNATS(t, &natsgo.Msg{Subject: name, Header: header, Data: []byte(m.body)})
			}
		},
		spellings: []string{"ce-", "Ce-"},
		odd:       message.Metadata{"odd!#$key": "\x00\xff:, ü", "empty": ""}, // as in HTTP, keys are tokens
	}, url
}

// publishNATS publishes a message. If the server drops it as a duplicate, publishNATS tries again until the duplicate
// window is over.
func publishNATS(t *testing.T, msg *natsgo.Msg) {
	t.Helper()

	_, js := clients.NATS(t, servers.Addr(t, "nats"))
	await(t, "the server to take a message", func() bool {
		ack, err := js.PublishMsg(msg)
		require.OK(t, err)

		return !ack.Duplicate
	})
}
