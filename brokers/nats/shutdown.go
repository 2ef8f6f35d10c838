package nats

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"
)

var errClosing = errors.New("nats: the subscriber is closing")

const (
	// closeStay is how long a subscription waits at its end for handlers that are about to finish. For each ack the
	// server sends another message, and a message that is in transit when the subscription ends comes again only after
	// AckWait.
	closeStay = time.Second
	// ackProcessing is how long an ending subscription gives a busy server to act on the last acks.
	ackProcessing = 100 * time.Millisecond
	// flushTimeout limits how long Close waits for the server to receive the last acks.
	flushTimeout = 5 * time.Second
)

// end lets running handlers finish, and gives all other messages back to the server. It takes three steps:
//
//  1. It waits for the handlers while it is still subscribed.
//  2. It receives the messages that are in transit, and unsubscribes.
//  3. It waits for the remaining handlers until CloseTimeout, and returns the unhandled messages.
//
// The handlers' contexts end after a third of CloseTimeout. The wait of step 1 normally lasts at most closeStay, but in
// two cases it may take the whole CloseTimeout:
//
//   - With an ordering key, so that no other subscriber gets a message whose key is being handled.
//   - If the consumer is not durable, because the server would delete the consumer and miss the acks.
func (c *consumer) end() {
	grace := c.config.CloseTimeout / 3
	timeout := c.config.CloseTimeout
	stay := min(timeout, closeStay)

	if c.settings.OrderingKey != nil || c.accepted.Config.Durable == "" {
		stay = timeout
	}

	c.source.Wait(errClosing, grace, stay)
	c.receiveInTransit()
	c.unsubscribe()

	if c.settings.OrderingKey == nil { // with a key, the window's older messages must be returned first
		c.returnBacklog()
	}

	// Both limits count from the start of Wait. If stay exceeds grace, Drain gets a negative grace, which means none.
	abandoned := c.source.Drain(errClosing, grace-stay, timeout-stay)
	if abandoned > 0 {
		c.logger.Info("Subscription ended while handlers are running",
			c.fields.Add(watermill.LogFields{"running": abandoned}))
	}

	c.returnBacklog()
}

// receiveInTransit receives messages until the server pauses, so that they can be returned. Otherwise the client would
// drop them, and the server would deliver nothing beyond MaxAckPending until AckWait has passed. receiveInTransit skips
// a consumer that was never accepted: it may have no MaxAckPending, so the server might never pause.
func (c *consumer) receiveInTransit() {
	if !c.hasAccepted() || !c.sub.IsValid() || !c.conn.IsConnected() {
		return
	}

	// The server answers a flush before it has processed the last acks, each of which makes it send another message.
	// Messages that another subscriber has just returned come in a burst after returnDelay, so wait for them as well.
	deadline := time.Now().Add(flushTimeout)
	c.awaitPause(deadline)
	time.Sleep(returnDelay + ackProcessing)
	c.awaitPause(deadline)
}

// awaitPause returns when no message has arrived during a round trip to the server.
func (c *consumer) awaitPause(deadline time.Time) {
	for time.Now().Before(deadline) {
		before, _ := c.sub.Delivered()

		if c.conn.FlushTimeout(flushTimeout) != nil {
			return
		}

		waiting, _, err := c.sub.Pending()
		after, _ := c.sub.Delivered()
		paused := waiting == 0 && after == before

		if err != nil || paused {
			return
		}
	}
}

// unsubscribe ends the subscription but keeps the consumer, which [nats.Subscription.Unsubscribe] would delete if the
// client created it. The server deletes a consumer that is not durable after its InactiveThreshold.
func (c *consumer) unsubscribe() {
	if !c.sub.IsValid() {
		return
	}

	if err := c.sub.AutoUnsubscribe(0); err != nil && !errors.Is(err, nats.ErrConnectionClosed) {
		c.logger.Info("Cannot unsubscribe", c.fields.Add(watermill.LogFields{"err": err.Error()}))
	}
}

// returnBacklog gives the backlog back to the server. From then on, receive also gives back every new message.
func (c *consumer) returnBacklog() {
	c.mu.Lock()
	c.endCatchUp()
	rest := c.backlog
	c.backlog = nil
	c.ended = true
	c.mu.Unlock()

	for _, entry := range rest {
		entry.Return()
	}
}
