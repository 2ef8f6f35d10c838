package publish

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Host is what the inbox provides for its publishers.
type Host struct {
	// Route returns the transaction that keeps a message, or nil if the message is published at once. chained means that
	// the message goes on to the publisher of another inbox, which may keep it.
	Route func(msg *message.Message, chained bool) Keeper
	// Detach returns a context with the values of a handler's context, but without its transaction and cancellation.
	Detach func(ctx context.Context) context.Context
}

// Publishers are the publishers of one inbox. It is safe for concurrent use.
type Publishers struct {
	host Host

	mu       sync.RWMutex
	byName   map[string]*Publisher
	observer Observer
}

// New returns an empty set of publishers.
func New(host Host) *Publishers {
	return &Publishers{host: host, byName: make(map[string]*Publisher)}
}

// Add returns a new publisher for a broker. The name must not belong to an open publisher.
func (ps *Publishers) Add(name string, broker message.Publisher) (*Publisher, error) {
	switch {
	case name == "" || identity.Printable(name) != name:
		return nil, fmt.Errorf("the name must be printable and 1 to %d bytes long", identity.MaxPrintable)
	case broker == nil:
		return nil, errors.New("the publisher is nil")
	}

	ps.mu.Lock()
	defer ps.mu.Unlock()

	if other := ps.byName[name]; other != nil && !other.closed {
		return nil, errors.New("the inbox already has a publisher of that name: share it, or choose another name")
	}

	ps.byName[name] = &Publisher{name: name, broker: broker, all: ps}

	return ps.byName[name], nil
}

// ErrUnpublished marks every error of [Publishers.PublishKept].
var ErrUnpublished = errors.New("the event is committed, and its next delivery publishes its messages")

// PublishKept publishes the publications of a committed event in their order, and stops at the first failure. Messages
// that were read from the database get the values of ctx, the context of the event's delivery.
func (ps *Publishers) PublishKept(ctx context.Context, ev identity.Event, kept []wire.Publication) error {
	for _, p := range kept {
		if err := ps.publish(ctx, p); err != nil {
			return fmt.Errorf("inbox: publishing the messages of event %s to topic %q of publisher %q: %w (%w)",
				ev, identity.Printable(p.Topic), identity.Printable(p.Publisher), err, ErrUnpublished)
		}
	}

	return nil
}

func (ps *Publishers) publish(ctx context.Context, p wire.Publication) error {
	ps.mu.RLock()
	publisher := ps.byName[p.Publisher]
	ps.mu.RUnlock()

	if publisher == nil {
		return errors.New("this process has no publisher of that name; create it with Inbox.Publisher before handlers start")
	}

	for _, msg := range p.Messages {
		if msg.Context() == context.Background() {
			msg.SetContext(ctx)
		}

		msg.SetContext(ps.host.Detach(msg.Context()))
	}

	ps.observe(p.Messages, true)

	return markRefusal(identity.Usable(call.Recover(func() error { return publisher.broker.Publish(p.Topic, p.Messages...) })))
}

// Observer sees each message before it goes to a broker's publisher. kept is false if it is published at once.
type Observer func(msg *message.Message, kept bool)

// SetObserver sets the observer of all publishers of p's inbox.
func (p *Publisher) SetObserver(o Observer) {
	p.all.mu.Lock()
	defer p.all.mu.Unlock()

	p.all.observer = o
}

func (ps *Publishers) observe(messages []*message.Message, kept bool) {
	ps.mu.RLock()
	observer := ps.observer
	ps.mu.RUnlock()

	if observer == nil {
		return
	}

	for _, msg := range messages {
		observer(msg, kept)
	}
}
