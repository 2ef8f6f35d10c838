package readme

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// accounts is the number of ordering keys. Entries go to the accounts in turn.
const accounts = 3

func entryID(n int) string { return fmt.Sprintf("%s-%d", entry, n) }

func entryIDs(n int) []string { return running.Numbered(entry+"-%d", n) }

// accountOf returns the ordering key of an entry or its output. Other messages have no key.
func accountOf(msg *message.Message) string {
	n, isEntry := strings.CutPrefix(string(msg.Payload), entry+"-")
	if !isEntry {
		return ""
	}

	return strconv.Itoa(must(strconv.Atoi(n)) % accounts)
}

// An entry has one output for each way to publish, which the output names in its metadata.
const (
	wayKey = "way"

	viaOpen   = "published through a publisher that stays open"
	viaShared = "published through the router's publisher"
	viaReturn = "returned"
)

var ways = []string{viaOpen, viaShared, viaReturn}

// quietAccount returns no messages. The router nacks if it cannot publish those, which would hide a wrong ack of the inbox.
const quietAccount = 1

// entriesWith returns those of the first n entries that have an output of this way.
func entriesWith(way string, n int) (ids []string) {
	for i := range n {
		if way != viaReturn || i%accounts != quietAccount {
			ids = append(ids, entryID(i))
		}
	}

	return ids
}

// ledger is the part of the service whose outputs have an order.
type ledger struct {
	*handlers

	shared message.Publisher
	closed <-chan struct{} // when the router has closed shared
}

// ledgerSpec has the variants of the ledger.
type ledgerSpec struct {
	Mode             string // by default, one transaction for each entry under the middleware
	IsUnkeyed        bool   // a preset has no ordering key
	HasMetrics       bool   // Watermill's metrics decorate the subscriber and the router's publisher
	IsAlone          bool   // no idle handler shares the publisher, and the router does not close it
	StopsIdleHandler bool   // the idle handler stops at the start
}

const (
	inBatches       = "in batches"
	underAddHandler = "under AddHandler"
)

// addLedger adds two handlers with the same publisher. In a shutdown, the idle handler stops first, and the router then
// closes the publisher under the other handler. The caller calls prepare once the router is running.
func addLedger(router *message.Router, ib *inbox.Inbox, h *handlers) (prepare func()) {
	c, prefix, spec := h.spec.Client, h.spec.Prefix, h.spec.Ledger
	broker := &closable{Publisher: must(c.newPublisher()), isSafe: c.IsPreset, closed: make(chan struct{})}

	if spec.IsAlone {
		broker.Publisher = keptOpen{broker.Publisher}
	}

	l := &ledger{handlers: h, shared: must(ib.Publisher("ledger", refusing{broker, h.spec})), closed: broker.closed}

	c.isKeyed = !spec.IsUnkeyed
	entries := must(c.newSubscriber(prefix + "entries"))

	if spec.HasMetrics {
		builder := metrics.NewPrometheusMetricsBuilder(prometheus.NewRegistry(), "", "")
		entries = must(builder.DecorateSubscriber(entries))
		l.shared = must(builder.DecoratePublisher(l.shared))
	}

	if spec.Mode == underAddHandler {
		must(ib.AddHandler(router, "ledger", prefix+"entries", entries, prefix+"balances", l.shared, l.book, inbox.WithoutOrder()))
	} else {
		router.AddHandler("ledger", prefix+"entries", entries, prefix+"balances", l.shared, l.book)
	}

	if spec.IsAlone {
		return func() {}
	}

	nothing := gochannel.NewGoChannel(gochannel.Config{}, nil)
	idle := router.AddHandler("idle", "corrections", nothing, prefix+"balances", l.shared, l.book)

	return func() {
		if spec.StopsIdleHandler {
			idle.Stop()
			<-l.closed
		}
	}
}

// keptOpen ignores Close. A router closes a handler's publisher as soon as the subscription has ended, which races with the
// outputs of an interrupted entry.
type keptOpen struct{ message.Publisher }

func (keptOpen) Close() error { return nil }

func (l *ledger) book(msg *message.Message) ([]*message.Message, error) {
	if _, err := l.db.ExecContext(msg.Context(), l.spec.InsertEffect, msg.UUID); err != nil {
		return nil, err
	}

	if err := l.events.Publish(l.spec.Prefix+"booked", newOutput(msg, viaOpen)); err != nil {
		return nil, err
	}

	if err := l.shared.Publish(l.spec.Prefix+"booked", newOutput(msg, viaShared)); err != nil {
		return nil, err
	}

	if l.spec.HoldsEntries {
		l.awaitShutdown(msg.Context())
	}

	if err := callService(msg.Context(), l.spec.Call); err != nil {
		return nil, err
	}

	if accountOf(msg) == strconv.Itoa(quietAccount) {
		return nil, nil
	}

	return []*message.Message{newOutput(msg, viaReturn)}, nil
}

// awaitShutdown returns when a shutdown has closed the publisher, and has cancelled the delivery. A preset drains instead.
func (l *ledger) awaitShutdown(ctx context.Context) {
	fmt.Println("holding")

	if !l.spec.Ledger.IsAlone {
		<-l.closed
	}

	if !l.spec.Client.IsPreset {
		<-deliveryOf(ctx).cancelled
	}
}

func newOutput(msg *message.Message, way string) *message.Message {
	output := message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload)
	output.Metadata.Set(wayKey, way)

	return output
}

// closable is a publisher that signals its Close.
type closable struct {
	message.Publisher

	isSafe bool // Close may overlap Publish, which is a data race in Watermill's Kafka publisher
	closed chan struct{}

	mu       sync.RWMutex
	isClosed bool
}

func (c *closable) Publish(topic string, messages ...*message.Message) error {
	if !c.isSafe {
		c.mu.RLock()
		defer c.mu.RUnlock()
	}

	return c.Publisher.Publish(topic, messages...)
}

func (c *closable) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.isClosed {
		return nil
	}

	c.isClosed = true
	defer close(c.closed)

	return c.Publisher.Close()
}
