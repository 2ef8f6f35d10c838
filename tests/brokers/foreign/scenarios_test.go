package foreign_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// RabbitMQ's messages have a message-id. Those of Kafka and NATS have no id, so their coordinates identify them.
// Reports: watermill 184, 192, 265.
func TestForeignMessagesAreEventsOfTheirOwnHoweverOftenTheyAreDelivered(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)

		messages := []foreign{{body: "a"}, {body: "b"}, {body: "c"}, {body: "d"}}

		if on.eventID == nil {
			for i := range messages {
				messages[i].id = "id of " + messages[i].body
			}
		}

		on.send(t, messages...)
		s.start(t, on, "billing", deliverTwice())
		s.await(t, 4, 4)
		s.db.RequireOnce(t, "a", "b", "c", "d")
	})
}

// Kafka's records have no property for an id, so here it is a header.
func TestForeignMessageThatIsPublishedAgainIsOneEvent(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)

		one := foreign{body: "a", id: "order-7-paid", headers: map[string]string{}}
		two := foreign{body: "b", id: "order-8-paid", headers: map[string]string{}}

		if strings.HasPrefix(on.spellings[0], "ce_") {
			one.headers["ce_id"], two.headers["ce_id"] = one.id, two.id
		}

		on.send(t, one, two, one, one)
		s.start(t, on, "billing")
		s.await(t, 2, 2)
		s.db.RequireOnce(t, "a", "b")

		for range 2 {
			got := receive(t, "an event", s.seen)
			require.Equal(t, "the event id", got.event.ID, map[string]string{"a": one.id, "b": two.id}[string(got.msg.Payload)])
		}
	})
}

func TestForeignCloudEventIsFoundInTheSpellingOfItsBinding(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)

		for i, prefix := range on.spellings {
			attribute := func(name string) string {
				if prefix == "Ce-" { // spelled like a canonical HTTP header
					name = strings.ToUpper(name[:1]) + name[1:]
				}

				return prefix + name
			}

			event := func(body, id, source string) foreign {
				return foreign{body: prefix + body, id: watermill.NewUUID(), headers: map[string]string{
					attribute("id"):     id,
					attribute("source"): source,
					attribute("type"):   "order.paid",
				}}
			}

			// The broker's own id is different each time. The CloudEvents id identifies the event.
			on.send(t,
				event("a", "e-1"+prefix, "/shop"),
				event("a", "e-1"+prefix, "/shop"),
				event("b", "e-1"+prefix, "/branch"),
			)

			if i == 0 {
				s.start(t, on, "billing")
			}

			s.await(t, int64(i+1)*2, int64(i+1))

			for range 2 {
				got := receive(t, "an event", s.seen)
				want := inbox.Event{Consumer: "billing", Source: "/shop", ID: "e-1" + prefix, Type: "order.paid"}

				if string(got.msg.Payload) == prefix+"b" {
					want.Source = "/branch"
				}

				require.Equal(t, "the event", got.event, want)
			}
		}
	})
}

// Report: watermill 184, 192, 265.
func TestForeignMessageWithoutIdIsAnErrorThatHoldsUpNothing(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, nil) // without coordinates as ids

		poison := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 10}, s.log)
		defer mustClose(t, poison)

		refused, err := poison.Subscribe(t.Context(), "poison")
		require.OK(t, err)

		withoutID := func(err error) bool { return errors.Is(err, inbox.ErrNoEventID) }

		aside, err := middleware.PoisonQueueWithFilter(poison, "poison", withoutID)
		require.OK(t, err)

		on.send(t, foreign{body: "1"}, foreign{body: "2"}, foreign{body: "a", headers: map[string]string{"event_id": "a"}})
		stop := s.start(t, on, "billing", aside)

		for range 2 {
			msg := receive(t, "a refused message", refused)
			require.Equal(t, "its UUID, which nothing may make up", msg.UUID, "")

			msg.Ack()
		}

		s.await(t, 1, 0)
		s.db.RequireOnce(t, "a")
		stop()
	})
}

func TestForeignUnmarshalersLeaveMessagesOfWatermillUnchanged(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)

		one := message.NewMessage(watermill.NewUUID(), message.Payload("\x00\xff payload"))
		for key, value := range on.odd {
			one.Metadata.Set(key, value)
		}

		two := message.NewMessage(watermill.NewULID(), message.Payload("b"))

		on.publish(t, one, two, one)

		s.effect = func(msg *message.Message) string { return msg.UUID }

		s.start(t, on, "billing")
		s.await(t, 2, 1)
		s.db.RequireOnce(t, one.UUID, two.UUID)

		for range 2 {
			got := receive(t, "a message", s.seen)
			want := map[string]*message.Message{one.UUID: one, two.UUID: two}[got.msg.UUID]

			if want == nil || !got.msg.Equals(want) || got.event.ID != want.UUID {
				t.Errorf("got %+v %q %q %q", got.event, got.msg.UUID, got.msg.Metadata, got.msg.Payload)
			}
		}
	})
}
