package inbox

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/process"
)

// Batch returns a handler for many messages at once, so that one INSERT can write the rows of all of them:
//
//	router.AddConsumerHandler("billing", "orders", subscriber, inbox.Batch(
//		func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error { … }))
//
// fn gets the messages that share a transaction, see [WithBatching], and is called before the commit. Without batching,
// and at low load, it gets one message at a time. If fn fails or panics, the transaction is rolled back and fn is
// called again for each message separately, so a bad message does not fail the rest of its batch.
//
// The handler works under [Inbox.Middleware], and for stored messages also without it. Middlewares see individual
// messages. A middleware inside the inbox sees a message succeed when it joins the batch, before fn is called.
// [EventFromContext], [AfterCommit] and [TxFromContext] work with each message's context; with ctx, they refer to the
// first message.
func Batch(fn func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error) message.NoPublishHandlerFunc {
	batchFunc := process.BatchFunc(fn)

	return func(msg *message.Message) error {
		if fn == nil {
			return errors.New("inbox: Batch: function is nil")
		}

		ctx := msg.Context()
		collect := func(member *process.Member) error { return member.CallBatchFunc(ctx, &batchFunc, msg) }

		if member := openTx(ctx); member != nil {
			return collect(member)
		}

		return completeInTx(ctx, collect)
	}
}
