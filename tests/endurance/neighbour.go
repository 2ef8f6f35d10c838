package main

import (
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// middlewareAlone is the mode of the neighbour: a service with the same binary and publisher name as the others, on the tables of
// sameTransaction. It stores no events, so only the plugin resends its waiting outputs, and every other service can see them.
const middlewareAlone = "middleware"

// startNeighbour prefers RabbitMQ, which redelivers at once after a crash.
func (w *world) startNeighbour() error {
	spec := w.streams[max(0, slices.IndexFunc(w.streams, func(s *stream) bool { return s.Name() == "rabbitmq" }))].service.spec
	spec.IsNeighbour = true
	spec.AcksUntil = time.Now().Add(w.duration - 2*resendAfter).Unix() // later outputs would prolong the run by waiting

	w.neighbour = &serviceProcess{log: filepath.Join(w.dir, "neighbour-service.log"), spec: spec}

	return w.startProcess(w.neighbour)
}

// ackUnpublished acks an event after a failed publish, as a PoisonQueue does, so that no redelivery sends its outputs.
func (spec serviceSpec) ackUnpublished(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		returned, err := next(msg)
		if (errors.Is(err, errMessageLost) || errors.Is(err, errConfirmationLost)) && time.Now().Unix() < spec.AcksUntil {
			err = nil
		}

		return returned, err
	}
}

// handleHarmless ignores poison messages, because the middleware has no dead letters, and leaves a message's [kills] to the others.
func (h handler) handleHarmless(msg *message.Message) error {
	if msg.Metadata.Get(poisonKey) != "" {
		return nil
	}

	return h.handle(message.NewMessageWithContext(msg.Context(), msg.UUID, msg.Payload))
}
