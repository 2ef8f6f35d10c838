package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

const poisonTopic = "poison"

// compensatorOf returns the name of the consumer that handles another consumer's poison copies.
func compensatorOf(consumer string) string { return consumer + " compensator" }

// addCompensator adds a handler on the poison topic, and returns the option that sends it h's dead letters.
func (h handler) addCompensator(router *message.Router, ib *inbox.Inbox) (inbox.SubscriberOption, error) {
	broker := make(poisonBroker)

	publisher, err := ib.Publisher("poison", broker)
	if err != nil {
		return nil, err
	}

	name := compensatorOf(h.consumer)
	router.AddConsumerHandler(name, poisonTopic, broker, func(msg *message.Message) error {
		_, err := ib.DB().ExecContext(msg.Context(), h.engine.insert, name, msg.UUID)

		return err
	}).AddMiddleware(ib.Middleware)

	return inbox.WithPoisonQueue(publisher, poisonTopic), nil
}

// poisonBroker is a topic within a process. It keeps nothing, and confirms a message only after its ack, so the inbox
// alone must bring a copy through a crash. GoChannel would drop the copies that come before its subscriber.
type poisonBroker chan *message.Message

// Publish implements [message.Publisher].
func (b poisonBroker) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		if err := b.deliver(msg.Copy()); err != nil {
			return err
		}
	}

	return nil
}

// deliver fails for some recent events. A failure for an old event could prolong the run.
func (b poisonBroker) deliver(msg *message.Message) error {
	id, err := uuid.Parse(msg.UUID)
	if err != nil {
		return err
	}

	age := time.Since(time.Unix(id.Time().UnixTime()))

	fails := age < lease && rand.IntN(4) == 0
	if fails && rand.IntN(2) == 0 {
		return errMessageLost
	}

	b <- msg

	select {
	case <-msg.Acked():
	case <-msg.Nacked():
		return errors.New("the poison topic's handler has failed")
	}

	if fails {
		return errConfirmationLost
	}

	return nil
}

// Subscribe implements [message.Subscriber]. The subscription lasts until the chaos run kills the process.
func (b poisonBroker) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return b, nil
}

// Close implements [message.Publisher] and [message.Subscriber].
func (poisonBroker) Close() error { return nil }
