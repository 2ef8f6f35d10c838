package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/process"
	"github.com/watermill-inbox/inbox/internal/worker"
)

// RetryAfter sets the delay before a message's next attempt, for example after an HTTP 429 or 503 response with a
// Retry-After header:
//
//	return inbox.RetryAfter(msg.Context(), 30*time.Second, err)
//
// The attempt does not count towards [WithMaxAttempts], so enforce your own time limit if the cause may be permanent.
// If d is not positive, the delay follows [WithBackoff] and grows for as long as the failures continue. Messages with
// the same ordering key also wait.
//
// It returns err unchanged, and has an effect only if the handler then fails. ctx is the context of a message from
// [Inbox.Subscriber], with or without [WithStoreOnFailure]; behind another subscriber, RetryAfter only returns err.
func RetryAfter(ctx context.Context, d time.Duration, err error) error {
	if delivery := deliveryForVerdict(ctx); delivery != nil {
		delivery.RetryAfter(roundUp(max(0, d)), err)
	}

	return err
}

// Reject makes a message a dead letter when its handler fails, regardless of its remaining attempts, for example
// because its payload cannot be decoded:
//
//	return inbox.Reject(msg.Context(), err)
//
// It returns err unchanged, and works behind the same subscribers as [RetryAfter]. The dead letter has err as its last
// error, and its [Entry].Rejected is true.
func Reject(ctx context.Context, err error) error {
	if delivery := deliveryForVerdict(ctx); delivery != nil {
		delivery.Reject(err)
	}

	return err
}

// deliveryForVerdict returns the delivery to which RetryAfter and Reject apply, or nil. They do not apply in a shared
// transaction, where ctx may belong to an innocent message: after a failure each message runs again alone.
func deliveryForVerdict(ctx context.Context) *worker.Delivery {
	if tx := openTx(ctx); tx != nil && tx.StoreTx().Batch {
		return nil
	}

	return worker.FromContext(ctx)
}

// RecordErrors is a middleware that records the errors of handlers of stored messages: in [Entry].LastError, and for
// the hooks Failed and Dead. [InTx] and [Inbox.Middleware] record the errors that they see. A handler that can fail
// outside them, such as in a call to another service, needs this middleware as well. It opens no transaction, does
// nothing for messages that are not stored, and can be added to the whole router:
//
//	router.AddMiddleware(inbox.RecordErrors)
//
// It acks a message whose handler returns [ErrSkip]. If a handler no longer has a publisher, RecordErrors also acks
// events that are already processed and only await the publication of their outputs.
func RecordErrors(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		d := worker.FromContext(msg.Context())
		if d == nil {
			return h(msg)
		}

		if d.IsProcessed() && !mayHaveOutputs(msg) { // an earlier version of the handler returned messages, which this one cannot publish
			d.SetState(process.Duplicate, false)

			return nil, nil
		}

		d.Begin(false)

		err = call.Observe(func() (err error) {
			if outputs, err = h(msg); errors.Is(identity.Usable(err), ErrSkip) {
				if d.HasMessage(msg, d.DB()) { // and not just a part of it, whose siblings may have failed
					d.Skip()
				}

				outputs, err = nil, nil
			}

			return err
		}, func(how call.Ending, err error) {
			d.Fail(err, false)
			nackIfExited(how, msg)
		})

		return outputs, err
	}
}
