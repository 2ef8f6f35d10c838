package cqrsinbox

// Watermill's requestreply component publishes a reply from within the handler, which is before the commit. Replies
// delays the reply with two middlewares, one on each side of the inbox's transaction:
//
//	send → transaction → collect → handler → Publish
//
//  1. collect puts an empty list into the message's context, and calls the handler.
//  2. The handler's backend calls Publish, which only adds the reply to that list.
//  3. collect returns the list as the handler's outputs, so the inbox stores the replies with the command's record.
//  4. After the commit, send publishes the replies. For a duplicate of the command, send gets the stored replies.
//
// A handler that inbox.WithoutHandlers names has no transaction, and runs under sendAtOnce instead.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/publish"
)

// Replies is the Publisher for the request-reply backends of a [NewRequestProcessor]. It stores each reply in the
// command's transaction and publishes it after the commit. A command that is sent again runs the handler again, unless
// it has the same event id: https://github.com/watermill-inbox/inbox/blob/main/docs/request-reply.md#repeated-requests
//
// Replies is safe for concurrent use.
type Replies struct {
	// Publisher sends the replies. It is required.
	Publisher message.Publisher

	// IsFinal reports whether a handler's error is the command's result, such as "out of stock". The handler's writes
	// are then undone, the command is recorded as processed, and the caller gets the error. After any other error the
	// command is retried or becomes a dead letter, which gets no reply. By default no error is final. A backend with
	// AckCommandErrors makes every error final.
	IsFinal func(err error) bool
}

// topicKey is the metadata in which a stored reply keeps its topic.
const topicKey = "reply_topic"

// collectedKey is the context key of the *[]*message.Message in which Publish collects the replies of a command.
type collectedKey struct{ replies *Replies }

// Publish holds replies back until the commit. It fails outside a handler of [NewRequestProcessor].
func (r *Replies) Publish(topic string, replies ...*message.Message) error {
	for _, reply := range replies {
		collected, ok := reply.Context().Value(collectedKey{r}).(*[]*message.Message)
		if !ok {
			return errors.New("cqrsinbox: cannot store the reply: " +
				"add its handler to a NewRequestProcessor with these Replies")
		}

		if collected == nil { // sendAtOnce has marked the handler as having no transaction
			if err := r.Publisher.Publish(topic, reply); err != nil {
				return err
			}

			continue
		}

		reply.Metadata.Set(topicKey, topic)
		*collected = append(*collected, reply)
	}

	return nil
}

// Close closes the Publisher.
func (r *Replies) Close() error { return r.Publisher.Close() }

// errAcked makes InTx undo the writes of a failed command whose backend has returned no error.
var errAcked = errors.New("the command failed, and AckCommandErrors hid the error")

// collect runs inside the transaction, and returns the replies as outputs for the inbox to store.
func (r *Replies) collect(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata.Get(requestreply.OperationIDMetadataKey) == "" { // an ordinary command expects no reply
			return h(msg)
		}

		var (
			ctx     = msg.Context()
			replies []*message.Message
			final   bool // the handler's error is the command's result, see Replies.IsFinal
		)

		msg.SetContext(context.WithValue(ctx, collectedKey{r}, &replies))

		// InTx sets a savepoint. After a final error, only the handler's writes are undone, and the command's record
		// and its replies are still committed.
		err := inbox.InTx(ctx, func(*sql.Tx) error {
			_, err := h(msg)
			if err == nil && slices.ContainsFunc(replies, reportsError) {
				// A backend with AckCommandErrors has replied with the handler's error, and then returned nil.
				final = true

				return errAcked
			}

			final = err != nil && len(replies) > 0 && r.IsFinal != nil && r.IsFinal(err)

			return err
		})

		isResult := final && ctx.Err() == nil // an interrupted command has no result yet
		if err != nil && !isResult {
			return nil, err
		}

		return replies, nil
	}
}

func reportsError(reply *message.Message) bool {
	return reply.Metadata.Get(requestreply.HasErrorMetadataKey) == "1"
}

// send runs outside the transaction, and publishes new and stored replies to the current caller.
func (r *Replies) send(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		replies, err := h(msg)
		if err != nil {
			return nil, err
		}

		for _, reply := range replies {
			// A stored reply has the operation id of the first request, but the current caller waits for its own id.
			operationID := msg.Metadata.Get(requestreply.OperationIDMetadataKey)
			reply.Metadata.Set(requestreply.OperationIDMetadataKey, operationID)

			if err := publish.Watch(r.Publisher).Publish(reply.Metadata.Get(topicKey), reply); err != nil {
				return nil, fmt.Errorf("cqrsinbox: publishing a reply: %w", err)
			}
		}

		return nil, nil
	}
}

// sendAtOnce makes Publish pass on the replies of a handler that has no transaction. A nil list in the context tells
// Publish so. r is nil for the handlers of [NewCommandProcessor], and the mark then has no effect.
func (r *Replies) sendAtOnce(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), collectedKey{r}, (*[]*message.Message)(nil)))

		return h(msg)
	}
}
