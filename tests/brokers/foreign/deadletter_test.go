package foreign_test

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

var errRejected = errors.New("rejected on purpose")

// requireDeath fails unless the x-death header says that the message was dead-lettered from this queue for this reason.
func requireDeath(t *testing.T, msg *message.Message, queue, reason string) {
	t.Helper()

	var deaths []struct {
		Count         int64
		Queue, Reason string
		Time          time.Time
	}
	if err := json.Unmarshal([]byte(msg.Metadata.Get("x-death")), &deaths); err != nil {
		t.Fatalf("x-death %q: %v", msg.Metadata.Get("x-death"), err)
	}

	for _, d := range deaths {
		if d.Queue == queue && d.Reason == reason {
			if d.Count != 1 || time.Since(d.Time) > time.Hour {
				t.Errorf("got %+v", d)
			}

			return
		}
	}

	t.Fatalf("no death in %s: %+v", queue, deaths)
}

// openDying returns a queue whose rejected messages go to a second queue.
func openDying(t *testing.T) (dying, dead *topic) {
	t.Helper()

	dead = openRabbitMQ(t)

	config := clients.DurableQueue(t)
	config.Consume.NoRequeueOnNack = true
	config.Queue.Arguments = amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.name}

	return rabbitMQTopic(t, config), dead
}

// Report: watermill-amqp 23.
func TestForeignDeadLetterOfRabbitMQIsTheSameEventAndIsHandled(t *testing.T) {
	t.Parallel()

	dying, dead := openDying(t)

	s := newRecordingConsumer(t, nil)
	s.fail = func(*message.Message) error { return errRejected }

	publishAMQP(t, dying.name, amqp091.Publishing{
		MessageId: "m-1",
		Type:      "order.paid",
		Headers:   amqp091.Table{"attempt": int32(3)},
		Body:      []byte("a"),
	})
	// A copy of "a", so that the same event is in the second queue twice.
	dying.send(t, foreign{body: "a", id: "m-1"}, foreign{body: "b", id: "m-2"})

	s.start(t, dying, "billing")

	undertaker := newRecordingConsumer(t, nil)
	undertaker.start(t, dead, "billing", deliverTwice())
	undertaker.await(t, 2, 3) // a, b; and again: a and b as redelivered, the copy of a
	undertaker.db.RequireOnce(t, "a", "b")

	for range 2 {
		got := receive(t, "a dead letter", undertaker.seen)
		require.Equal(t, "the event id", got.event.ID, map[string]string{"a": "m-1", "b": "m-2"}[string(got.msg.Payload)])

		requireDeath(t, got.msg, dying.name, "rejected")

		if got.event.ID == "m-1" && got.msg.Metadata.Get("attempt") != "3" {
			t.Errorf("metadata %q", got.msg.Metadata)
		}
	}

	s.db.RequireOnce(t) // no effects, because every attempt was rolled back
}

// Report: watermill-amqp 23.
func TestForeignDeadLetterOfAMessageOfWatermillKeepsItsUUID(t *testing.T) {
	t.Parallel()

	dying, dead := openDying(t)

	s := newRecordingConsumer(t, nil)
	s.fail = func(*message.Message) error { return errRejected }

	own := message.NewMessage(watermill.NewUUID(), message.Payload("a"))
	own.Metadata.Set("tenant", "acme")

	dying.publish(t, own)

	s.start(t, dying, "billing")

	undertaker := newRecordingConsumer(t, nil)
	undertaker.start(t, dead, "billing")

	got := receive(t, "a dead letter", undertaker.seen).msg
	if got.UUID != own.UUID || got.Metadata.Get("tenant") != "acme" {
		t.Errorf("got %q %q", got.UUID, got.Metadata)
	}

	requireDeath(t, got, dying.name, "rejected")
	undertaker.await(t, 1, 0)
}

// If a handler publishes a dead letter again with its metadata, x-death is text.
func TestForeignDeadLetterThatIsPublishedAgainMayDieAgain(t *testing.T) {
	t.Parallel()

	dying, dead := openDying(t)

	s := newRecordingConsumer(t, nil)
	s.fail = func(*message.Message) error { return errRejected }

	dying.send(t, foreign{body: "a", id: "m-1"})
	s.start(t, dying, "billing")

	undertaker := newRecordingConsumer(t, nil)
	undertaker.start(t, dead, "billing")

	first := receive(t, "a dead letter", undertaker.seen).msg

	dying.publish(t, first)

	undertaker.await(t, 1, 1) // it is still the same event
}

// Quorum queues count deliveries in a header that is an integer. Report: watermill-amqp 23.
func TestForeignMessageThatAQuorumQueueDeliversAgainIsHandled(t *testing.T) {
	t.Parallel()

	config := clients.DurableQueue(t)
	config.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum"}

	on := rabbitMQTopic(t, config)
	s := newRecordingConsumer(t, nil)

	attempts := 0
	s.fail = func(*message.Message) error {
		if attempts++; attempts < 3 {
			return errRejected
		}

		return nil
	}

	on.send(t, foreign{body: "a", id: "m-1"})
	s.start(t, on, "billing")

	got := receive(t, "a message", s.seen).msg
	if n := got.Metadata.Get("x-delivery-count"); n != "2" || !wmamqp.IsMessageRedelivered(got) {
		t.Errorf("x-delivery-count %q, metadata %q", n, got.Metadata)
	}

	s.await(t, 1, 0)
	s.db.RequireOnce(t, "a")
}
