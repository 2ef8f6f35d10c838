package relay

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/publish"
)

// Repeat continues a call of [Relay.Publish] that has failed with err. It publishes the failed messages again after each
// call of pause, until they are out, the broker rejects them, or pause returns false. It keeps the turn meanwhile, so that
// neither Inbox.Run nor a duplicate in this process sends the messages. Its results replace those of Publish.
func (r *Relay) Repeat(ctx context.Context, d Occasion, err error, pause func() bool) ([]*message.Message, error) {
	defer r.Save() // after a nack, another process may get the event at once

	d.HandlerContext = nil // only a first attempt may take unlimited time, see beginCall

	p, left, _ := r.takeTurn(ctx, d)
	defer r.endTurn(p)

	r.withLock(func() { p.isRepeating = true })

	for err != nil && pause() {
		saved := r.readAgain(ctx, d)
		if len(saved.Kept) == 0 { // a duplicate has published the messages, or an operator has discarded them
			left.Kept = nil
		}

		err = r.publishKept(ctx, p, d, left, make(publish.Failures))
		if errors.Is(err, publish.ErrRejected) {
			return nil, err
		}

		r.withLock(func() { left = p.left })
	}

	if d.ReturnTo == Nobody || len(left.Returned) == 0 {
		return nil, err
	}

	returned := r.Publishers.Detach(ctx, left.Returned) // middlewares may have changed the result of Publish
	withError := err != nil
	r.handOver(p, d, returned, withError)

	return returned, err
}
