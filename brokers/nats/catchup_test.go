package nats

import (
	"slices"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

func TestCatchUpTellsAGapFromALostConnection(t *testing.T) {
	t.Parallel()

	type step struct {
		link       link
		number     uint64
		began, gap bool
		released   bool // the catch-up ends before this delivery
	}

	var (
		first        = link{sub: new(nats.Subscription)}
		reconnected  = link{sub: first.sub, reconnects: 1}
		resubscribed = link{sub: new(nats.Subscription)}
	)

	for name, steps := range map[string][]step{
		"another member": {{link: first, number: 8}, {link: first, number: 10, gap: true}},
		"a loss before the first delivery of a connection": {
			{link: reconnected, number: 12, began: true}, {link: reconnected, number: 14, gap: true},
		},
		"a loss after the unread messages of a connection": {
			{link: reconnected, number: 8, began: true}, {link: reconnected, number: 12}, {link: reconnected, number: 14, gap: true},
		},
		"a reconnect without a loss": {
			{link: reconnected, number: 8, began: true}, {link: reconnected, number: 10, released: true, gap: true},
		},
		"a new subscription": {{link: resubscribed, number: 8, began: true}, {link: resubscribed, number: 10, gap: true}},
	} {
		var u catchUp

		for _, s := range append([]step{{link: first, number: 7, began: true}}, steps...) {
			if s.released {
				u.release()
			}

			began, gap := u.noteDelivery(s.link, &nats.MsgMetadata{Sequence: nats.SequencePair{Consumer: s.number}})
			if began != s.began || gap != s.gap {
				t.Errorf("%s: delivery %d: began = %t, gap = %t", name, s.number, began, gap)
			}
		}
	}
}

func TestCatchUpReleasesTheMessagesOfAllItsLinksInTheOrderOfTheStream(t *testing.T) {
	t.Parallel()

	var u catchUp

	c := &consumer{Subscriber: &Subscriber{}, values: t.Context(), subscription: prefetch.New(prefetch.Options{Prefetch: 1})}
	defer c.subscription.Close()

	c.config.Unmarshaler = Unmarshaler{}
	source := c.subscription.Open(prefetch.SourceOptions{})[0]

	defer source.Drop(errClosing)

	inOrder := make([]*prefetch.Entry, 3)

	for reconnects, sequence := range []uint64{2, 0, 1} {
		u.noteDelivery(link{reconnects: uint64(reconnects) + 1}, new(nats.MsgMetadata))
		inOrder[sequence] = source.Prepare(c.delivery(new(nats.Msg), &nats.MsgMetadata{Sequence: nats.SequencePair{Stream: sequence}}))
		u.withheld = append(u.withheld, inOrder[sequence])
	}

	if !slices.Equal(u.release(), inOrder) {
		t.Error("the entries are not in the order of the stream")
	}

	if u.isRunning() || len(u.release()) > 0 {
		t.Error("the catch-up continues after its release")
	}
}
