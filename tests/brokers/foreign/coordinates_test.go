package foreign_test

import (
	"regexp"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
)

// onEveryLog runs a scenario on the brokers that keep messages, so that a second group can read everything from the
// beginning.
func onEveryLog(t *testing.T, scenario func(t *testing.T, on *topic)) {
	t.Helper()

	for _, b := range brokers {
		if b.name == "rabbitmq" {
			continue
		}

		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			scenario(t, b.open(t))
		})
	}
}

func TestCoordinatesAreTheSameForWhoeverReadsTheTopicAgain(t *testing.T) {
	t.Parallel()
	onEveryLog(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)

		on.send(t, foreign{body: "a"}, foreign{body: "b"}, foreign{body: "c"}, foreign{body: "d"})

		stop := s.start(t, on, "first"+on.name)
		s.await(t, 4, 0)
		stop()

		// As after a reset of the offset, the broker delivers everything again.
		s.start(t, on, "second"+on.name)
		s.await(t, 4, 4)
		s.db.RequireOnce(t, "a", "b", "c", "d")

		form := regexp.MustCompile("^" + on.name + `(/[0-2]/\d+|/[1-4])$`)

		for range 4 {
			if got := receive(t, "an event", s.seen); !form.MatchString(got.event.ID) {
				t.Errorf("event id %q", got.event.ID)
			}
		}
	})
}

// If somebody copies messages from one topic to another with their headers, the coordinates in the headers are those of
// the first topic.
func TestCoordinatesThatAProducerSendsAreNotBelieved(t *testing.T) {
	t.Parallel()
	onEveryLog(t, func(t *testing.T, on *topic) {
		s := newRecordingConsumer(t, on.eventID)
		stale := map[string]string{kafka.MetadataCoordinates: "orders/0/1", nats.MetadataCoordinates: "ORDERS/1"}

		on.send(t, foreign{body: "a", headers: stale}, foreign{body: "b", headers: stale})
		s.start(t, on, "billing"+on.name)
		s.await(t, 2, 0)
		s.db.RequireOnce(t, "a", "b")
	})
}

// Coordinates also works with messages of Watermill's publisher, and with Watermill's subscriber, which has the
// coordinates in the message's context.
func TestCoordinatesOfKafkaAreThereForMessagesOfWatermill(t *testing.T) {
	t.Parallel()

	on := openKafka(t)
	s := newRecordingConsumer(t, kafka.Coordinates)

	same := watermill.NewUUID()
	on.publish(t, message.NewMessage(same, message.Payload("a")), message.NewMessage(same, message.Payload("b")))

	s.start(t, on, "billing"+on.name, deliverTwice())
	s.await(t, 2, 2)
	s.db.RequireOnce(t, "a", "b")
}

func TestForeignRecordOfKafkaKeepsBinaryHeadersAndMayHaveNoValue(t *testing.T) {
	t.Parallel()

	on := openKafka(t)
	s := newRecordingConsumer(t, on.eventID)

	headers := []sarama.RecordHeader{
		{Key: []byte("\x00\xff"), Value: []byte{0, 0xff}},
		{Key: []byte("twice"), Value: []byte("1")},
		{Key: []byte("twice"), Value: []byte("2")},
		{Key: []byte("nil")},
	}
	produceKafka(t, on.name, &sarama.ProducerMessage{Key: sarama.StringEncoder("deleted"), Headers: headers})
	s.start(t, on, "billing"+on.name)

	got := receive(t, "a tombstone", s.seen)
	want := message.NewMessage("", nil)
	want.Metadata = message.Metadata{
		"\x00\xff": "\x00\xff", "twice": "2", "nil": "", kafka.MetadataCoordinates: got.event.ID, kafka.MetadataRecordKey: "deleted",
	}

	if !got.msg.Equals(want) {
		t.Errorf("got %q %q %q", got.msg.UUID, got.msg.Metadata, got.msg.Payload)
	}

	s.await(t, 1, 0)
}

// Watermill's own unmarshalers cannot read these messages: that of its nats package fails for ever, and that of its
// jetstream package panics.
func TestForeignMessageOfNATSMayRepeatAHeader(t *testing.T) {
	t.Parallel()

	for name, open := range map[string]func(*testing.T) *topic{"nats": openNATS, "jetstream": openJetStream} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			on := open(t)
			s := newRecordingConsumer(t, nil)

			publishNATS(t, &natsgo.Msg{Subject: on.name, Data: []byte("a"), Header: natsgo.Header{
				natsgo.MsgIdHdr:          {"m-1"},
				natsgo.ExpectedStreamHdr: {on.name},
				"Tag":                    {"paid", "express"},
				"Empty":                  {""},
			}})
			s.start(t, on, "billing", deliverTwice())

			got := receive(t, "a message", s.seen)
			want := message.NewMessage("m-1", message.Payload("a"))
			want.Metadata = message.Metadata{
				"Tag": "paid, express", "Empty": "", nats.MetadataCoordinates: on.name + "/1", nats.MetadataSubject: on.name,
			}

			if !got.msg.Equals(want) || got.event.ID != "m-1" {
				t.Errorf("got %+v %q %q %q", got.event, got.msg.UUID, got.msg.Metadata, got.msg.Payload)
			}

			s.await(t, 1, 1)
			s.db.RequireOnce(t, "a")
		})
	}
}
