package remedies_test

import (
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

func failAfterFirstSuccess(h message.HandlerFunc) message.HandlerFunc {
	var seen sync.Map

	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)
		if err != nil {
			return outputs, err
		}

		_, again := seen.LoadOrStore(msg.UUID, true)
		if !again {
			return nil, errors.New("injected failure")
		}

		return outputs, nil
	}
}
