package cqrs_test

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// replies is the Publisher of a request-reply backend. It sends answers after the commit. It stands for a service's own
// type in place of cqrsinbox.Replies, and uses only the public API.
type replies struct {
	message.Publisher
	isAnswer func(err error) bool // whether to answer with a handler's error, instead of trying the command again
}

type keptAnswers struct{}

// Publish keeps the answer, which the backend sends before the commit.
func (r replies) Publish(topic string, answers ...*message.Message) error {
	for _, answer := range answers {
		kept, ok := answer.Context().Value(keptAnswers{}).(*[]*message.Message)
		if !ok {
			return errors.New("no replies.Keep around this handler")
		}

		answer.Metadata.Set("reply_topic", topic)
		*kept = append(*kept, answer)
	}

	return nil
}

// Keep is the middleware inside of the inbox. If the answer is an error, it undoes what the handler has written. The inbox
// stores the answer.
func (r replies) Keep(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (answers []*message.Message, err error) {
		if msg.Metadata.Get(requestreply.OperationIDMetadataKey) == "" {
			return h(msg) // not a request
		}

		msg.SetContext(context.WithValue(msg.Context(), keptAnswers{}, &answers))

		err = inbox.InTx(msg.Context(), func(*sql.Tx) error {
			_, err := h(msg)
			if err == nil && len(answers) > 0 && answers[0].Metadata.Get(requestreply.HasErrorMetadataKey) == "1" {
				return errors.New("the backend hides errors from the inbox: do not set AckCommandErrors")
			}

			return err
		})
		if err != nil && !r.isAnswer(err) {
			return nil, err
		}

		return answers, nil
	}
}

// Send is the middleware outside of the inbox. It sends the answer after the commit, and again if the request comes again.
func (r replies) Send(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		answers, err := h(msg)

		operation := msg.Metadata.Get(requestreply.OperationIDMetadataKey)
		if err != nil || operation == "" {
			return answers, err
		}

		for _, answer := range answers {
			answer.Metadata.Set(requestreply.OperationIDMetadataKey, operation)

			if err := r.Publisher.Publish(answer.Metadata.Get("reply_topic"), answer); err != nil {
				return nil, err
			}
		}

		return nil, nil
	}
}
