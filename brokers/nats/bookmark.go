package nats

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// The consumer that Watermill's subscriber has created is deleted when that subscriber stops, and its position with it. So a
// preset that finds such a consumer in use writes a bookmark, and looks the consumer up more often. After the deletion, a
// running instance creates a successor at the last position that it has seen. An instance that starts in between finds
// the bookmark, and waits for that successor instead of creating a consumer at the stream's oldest message.
//
// The bookmark is the description of a pull consumer that nobody reads. It needs no further permission, expires by itself,
// and keeps an interest stream from dropping messages while the service has no other consumer.

const (
	// takeoverInterval is how often a subscription looks up a consumer of Watermill during the first takeoverPeriod. The
	// successor repeats the messages that other instances have acked since the last lookup.
	takeoverInterval = 200 * time.Millisecond
	takeoverPeriod   = 10 * time.Minute
	// successorWait is how long a starting instance leaves the successor to running instances, whose position is more recent.
	successorWait = 2*checkInterval + time.Second

	bookmarkLifetime = 7 * 24 * time.Hour
	// interestBookmarkLifetime is shorter, because an interest stream keeps all messages while the bookmark exists.
	interestBookmarkLifetime = time.Hour
	// usedBookmarkLifetime covers an instance that has missed the successor, and is about to look up the bookmark.
	usedBookmarkLifetime = time.Minute

	// successorSuffix ends the deliver subject of a successor.
	successorSuffix = ".successor"
)

// clientInbox matches the deliver subjects that the client chooses when it creates a consumer for a subscription.
var clientInbox = regexp.MustCompile(`\.[0-9A-Za-z]{22}$`)

// bookmark has what is needed to create the successor of a consumer.
type bookmark struct {
	Created time.Time           `json:"created"`
	Config  nats.ConsumerConfig `json:"config"`
	Floor   uint64              `json:"ack_floor"`
}

// takeover is a subscription's use of a consumer that Watermill's subscriber may delete.
type takeover struct {
	former   *nats.ConsumerInfo
	began    time.Time
	lifetime time.Duration // of the bookmark; 0 if there is none
	activeAt time.Time     // when a pull consumer last made progress or had no messages
}

func (t *takeover) isRecent() bool { return t != nil && time.Since(t.began) < takeoverPeriod }

// mayBeDeleted reports whether a running subscriber of Watermill may have created the consumer.
func (c *consumer) mayBeDeleted(info *nats.ConsumerInfo) bool {
	return !isPush(info) || info.Name != c.consumerName(c.topic) && info.PushBound && clientInbox.MatchString(info.Config.DeliverSubject)
}

// trackTakeover begins or ends a takeover when a preset binds to another consumer.
func (c *consumer) trackTakeover(target *nats.ConsumerInfo) {
	if c.takeover != nil && c.takeover.former.Created.Equal(target.Created) {
		return
	}

	if c.takeover = nil; !c.mayBeDeleted(target) {
		return
	}

	c.takeover = &takeover{former: target, began: time.Now(), activeAt: time.Now()}

	if err := c.createBookmark(); err != nil {
		bridge.LogError(c.logger, "nats-bookmark-failed", withRefusal(c.conn, err), c.fields)
	}
}

func (c *consumer) createBookmark() error {
	former, lifetime := c.takeover.former, bookmarkLifetime

	stream, err := c.js.StreamInfo(former.Stream)

	switch {
	case err != nil:
		return err
	case stream.Config.Retention == nats.WorkQueuePolicy: // it allows no second consumer, and keeps no acked messages
		return nil
	case stream.Config.Retention == nats.InterestPolicy:
		lifetime = interestBookmarkLifetime
	}

	if err := c.writeBookmark(c.topic, former, ackFloorOf(former), lifetime); err != nil {
		return err
	}

	c.takeover.lifetime = lifetime

	return nil
}

// updateBookmark leaves the last known position to the next instance, unless the consumer has a successor.
func (c *consumer) updateBookmark() {
	if c.takeover == nil || c.takeover.lifetime == 0 || !c.conn.IsConnected() {
		return
	}

	c.mu.Lock()
	former, floor := c.takeover.former, c.position.floor
	c.mu.Unlock()

	info, err := c.js.ConsumerInfo(former.Stream, former.Name)

	switch {
	case err == nil && isSameConsumer(info, former):
		floor = max(floor, ackFloorOf(info))
	case !errors.Is(err, nats.ErrConsumerNotFound):
		return
	}

	if err := c.writeBookmark(c.topic, former, floor, c.takeover.lifetime); err != nil {
		c.logger.Info("Cannot update the bookmark", c.fields.Add(watermill.LogFields{"err": err.Error()}))
	}
}

// bookmarkName cannot be another consumer's name, because escapeName writes "~" only before upper-case hex digits.
func (s *Subscriber) bookmarkName(topic string) string { return s.consumerName(topic) + "~bookmark" }

func (s *Subscriber) writeBookmark(topic string, former *nats.ConsumerInfo, floor uint64, lifetime time.Duration) error {
	description, err := json.Marshal(bookmark{Created: former.Created, Config: former.Config, Floor: floor})
	if err != nil {
		return err
	}

	_, err = s.js.UpdateConsumer(former.Stream, &nats.ConsumerConfig{ // also creates
		Durable: s.bookmarkName(topic), Description: string(description), FilterSubject: topic,
		AckPolicy: nats.AckExplicitPolicy, InactiveThreshold: lifetime,
	})

	return err
}

// resumeFromBookmark returns the successor of the bookmarked consumer, or nats.ErrConsumerNotFound without a bookmark.
func (s *Subscriber) resumeFromBookmark(stream, topic string) (*nats.ConsumerInfo, error) {
	info, err := s.lookUpOptional(stream, s.bookmarkName(topic))
	if err != nil {
		return nil, err
	}

	if info == nil {
		return nil, nats.ErrConsumerNotFound
	}

	var mark bookmark
	if err := json.Unmarshal([]byte(info.Config.Description), &mark); err != nil {
		return nil, fmt.Errorf("reading the bookmark %q: %w", info.Name, err)
	}

	former := &nats.ConsumerInfo{Stream: stream, Created: mark.Created, Config: mark.Config}

	state, err := s.js.StreamInfo(stream)
	if err != nil {
		return nil, fmt.Errorf("looking up the stream: %w", err)
	}

	name := s.successorConfig(topic, former, mark.Floor, state).Durable

	for deadline := time.Now().Add(successorWait); time.Now().Before(deadline); time.Sleep(takeoverInterval) {
		if successor, err := s.js.ConsumerInfo(stream, name); !errors.Is(err, nats.ErrConsumerNotFound) {
			return successor, err
		}
	}

	successor, err := s.createSuccessor(topic, former, mark.Floor, state, true)
	if err == nil {
		bridge.LogError(s.logger, "nats-resumed-at-bookmark", nats.ErrConsumerNotFound,
			watermill.LogFields{"topic": topic, "nats_stream": stream, "nats_consumer": name, "nats_start_sequence": mark.Floor + 1})
	}

	return successor, err
}

// successorConfig is the same in all instances, except for the start. So a second request to create the successor cannot
// move its deliver subject.
func (s *Subscriber) successorConfig(topic string, former *nats.ConsumerInfo, floor uint64, stream *nats.StreamInfo) nats.ConsumerConfig {
	config := resumeConfig(former, floor, stream)

	if !isPush(former) {
		own := s.presetConfig(topic)
		own.DeliverPolicy, own.OptStartSeq, own.OptStartTime = config.DeliverPolicy, config.OptStartSeq, config.OptStartTime
		config = own
	}

	inbox := s.conn.NewInbox()
	config.DeliverSubject = inbox[:strings.LastIndexByte(inbox, '.')+1] + former.Stream + "." + config.Durable + "." +
		strconv.FormatInt(former.Created.UnixNano(), 10) + successorSuffix

	return config
}

func (s *Subscriber) createSuccessor(
	topic string, former *nats.ConsumerInfo, floor uint64, stream *nats.StreamInfo, bookmarked bool,
) (*nats.ConsumerInfo, error) {
	config := s.successorConfig(topic, former, floor, stream)

	successor, err := s.addConsumer(former.Stream, &config)
	if err != nil {
		// A work queue has no bookmark, and refuses the successor if a starting instance has created the preset's consumer.
		if own, _ := s.lookUpOptional(former.Stream, s.consumerName(topic)); own != nil && !bookmarked {
			return own, nil
		}

		return nil, fmt.Errorf("creating the successor of Watermill's consumer: %w", err)
	}

	if bookmarked {
		_ = s.writeBookmark(topic, former, floor, usedBookmarkLifetime) // otherwise it expires later
	}

	return successor, nil
}

// isSuccessor reports whether another instance has completed this subscription's takeover.
func (c *consumer) isSuccessor(info *nats.ConsumerInfo) bool {
	subject := info.Config.DeliverSubject

	return c.takeover != nil && (strings.HasSuffix(subject, successorSuffix) || strings.HasSuffix(subject, termSuffix))
}

// completeTakeover continues at the position of the consumer that Watermill's subscriber has deleted.
func (w *watcher) completeTakeover(stream *nats.StreamInfo, floor uint64) error {
	successor, err := w.createSuccessor(w.topic, &w.accepted, floor, stream, w.takeover.lifetime > 0)
	if err != nil {
		return err
	}

	preset.Notice(w.logger, "Watermill's subscriber has stopped, and a new consumer continues at its last acked position",
		w.fields.Add(watermill.LogFields{"nats_consumer": successor.Name, "nats_start_sequence": successor.Config.OptStartSeq}))
	w.audit.reportRemovals(nats.ErrConsumerNotFound, stream, successor, w.takeover.isRecent() && w.takeover.lifetime > 0)

	return w.resubscribe(successor)
}
