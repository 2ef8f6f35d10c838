package nats

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// A successor is the consumer that replaces the consumer which Watermill's subscriber has deleted, at the end of a
// [takeover]. It starts after the floor, the stream sequence up to which all messages are known to be acked. There are
// two ways to create it:
//
//   - A running instance notices the deletion, and uses the last floor that it has seen (completeTakeover).
//   - A starting instance finds only the [bookmark]. It first waits for a running instance, and then uses the
//     bookmark's floor (resumeFromBookmark).
//
// For example, if the bookmark says 100 and a running instance has seen 140, the successor starts at 141. If that
// instance has crashed, the successor starts at 101, and repeats 40 messages.

const (
	// successorWait is how long a starting instance waits for a running instance to create the successor. A running
	// instance knows a more recent position than the bookmark.
	successorWait = 2*checkInterval + time.Second
	// successorSuffix ends the deliver subject of a successor.
	successorSuffix = ".successor"
)

// completeTakeover creates the successor after floor, and subscribes to it. It is called when Watermill's consumer has
// been deleted, or when keepWaiting gives up waiting for the deletion of a pull consumer.
func (w *watcher) completeTakeover(stream *nats.StreamInfo, floor uint64) error {
	bookmarked := w.takeover.mark != nil

	successor, err := w.createSuccessor(w.topic, &w.accepted, floor, stream, bookmarked)
	if err != nil {
		return err
	}

	preset.Notice(w.logger,
		"Watermill's subscriber has stopped, and a successor takes its acked position",
		w.fields.Add(watermill.LogFields{
			"nats_consumer":       successor.Name,
			"nats_start_sequence": successor.Config.OptStartSeq,
		}))

	// The stream may have removed messages while the service had no consumer, unless the bookmark has held them.
	// continueHolding rewrites such a bookmark after half of shortLifetime. So if the last write is older than
	// shortLifetime, the bookmark may have expired during an outage.
	keptByBookmark := w.takeover.holdsMessages() && time.Since(w.takeover.markedAt) <= shortLifetime
	if !keptByBookmark {
		w.audit.reportRemovals(nats.ErrConsumerNotFound, stream, successor)
	}

	return w.resubscribe(successor)
}

// resumeFromBookmark returns the successor of the bookmarked consumer, or nats.ErrConsumerNotFound without a bookmark.
// If no running instance creates the successor within successorWait, it creates the successor at the bookmark.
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

	deadline := time.Now().Add(successorWait)
	for time.Now().Before(deadline) {
		successor, err := s.js.ConsumerInfo(stream, name)
		if !errors.Is(err, nats.ErrConsumerNotFound) {
			return successor, err
		}

		time.Sleep(takeoverInterval)
	}

	const bookmarked = true

	successor, err := s.createSuccessor(topic, former, mark.Floor, state, bookmarked)
	if err == nil {
		s.retireBookmark(info)
		bridge.LogError(s.logger, "nats-resumed-at-bookmark", nats.ErrConsumerNotFound,
			watermill.LogFields{
				"topic":               topic,
				"nats_stream":         stream,
				"nats_consumer":       name,
				"nats_start_sequence": mark.Floor + 1,
			})
	}

	return successor, err
}

// createSuccessor creates the consumer that continues after floor, or returns the successor that another instance has
// created first. bookmarked says that the takeover has a bookmark. Without a bookmark, a starting instance cannot know
// of the takeover, and may have created the preset's own consumer.
func (s *Subscriber) createSuccessor(
	topic string, former *nats.ConsumerInfo, floor uint64, stream *nats.StreamInfo, bookmarked bool,
) (*nats.ConsumerInfo, error) {
	config := s.successorConfig(topic, former, floor, stream)

	successor, err := s.addConsumer(former.Stream, &config)
	if err != nil {
		// A work queue has no bookmark, and refuses the successor if a starting instance has created the preset's
		// consumer. In that case, continue with the preset's consumer.
		if own, _ := s.lookUpOptional(former.Stream, s.consumerName(topic)); own != nil && !bookmarked {
			return own, nil
		}

		return nil, fmt.Errorf("creating the successor of Watermill's consumer: %w", err)
	}

	return successor, nil
}

// successorConfig returns the successor's configuration. Except for the start position, it is the same in all
// instances, so that a second request to create the successor cannot move its deliver subject.
func (s *Subscriber) successorConfig(
	topic string, former *nats.ConsumerInfo, floor uint64, stream *nats.StreamInfo,
) nats.ConsumerConfig {
	config := resumeConfig(former, floor, stream)

	if !isPush(former) { // a preset cannot read a pull consumer, so the successor keeps only the start position
		own := s.presetConfig(topic)
		own.DeliverPolicy = config.DeliverPolicy
		own.OptStartSeq = config.OptStartSeq
		own.OptStartTime = config.OptStartTime
		config = own
	}

	config.DeliverSubject = s.commonInbox(former, config.Durable) + successorSuffix

	return config
}

// commonInbox returns a deliver subject for the named consumer that is the same in all instances of a takeover.
func (s *Subscriber) commonInbox(former *nats.ConsumerInfo, name string) string {
	prefix := cmp.Or(s.conn.Opts.InboxPrefix, "_INBOX")

	return fmt.Sprintf("%s.%s.%s.%d", prefix, former.Stream, name, former.Created.UnixNano())
}

// isSuccessor reports whether another instance has completed this subscription's takeover. The successor's deliver
// subject ends in termSuffix if an instance has already begun a [term] on it.
func (c *consumer) isSuccessor(info *nats.ConsumerInfo) bool {
	subject := info.Config.DeliverSubject

	return c.takeover != nil && (strings.HasSuffix(subject, successorSuffix) || strings.HasSuffix(subject, termSuffix))
}
