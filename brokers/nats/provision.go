package nats

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

const (
	// codeLimitTooHigh refuses a MaxAckPending above an operator's cap (JSConsumerMaxPendingAckExcessErrF).
	codeLimitTooHigh nats.ErrorCode = 10121
	// defaultMaxAckPending is the server's default.
	defaultMaxAckPending = 1000
	// windowsPerConsumer is MaxAckPending as a multiple of the prefetch, if there is an ordering key. A higher limit
	// would only repeat more messages at each handover between instances. Without a key, the limit is higher, because
	// failing messages and the messages of vanished instances would use up so low a limit.
	windowsPerConsumer = 12
	// presetAckWait is how long a message that went to a crashed process or a frozen server waits for its redelivery.
	// It does not limit handlers. A frozen server gets its share of each redelivery until the cluster drops it, so the
	// server's default of 30 s would add up to minutes.
	presetAckWait = 10 * time.Second
)

// ensureConsumer returns the consumer from which the preset reads the topic, and creates it and its stream if they are
// missing. It raises an outgrown MaxAckPending of the preset's own consumer, and refuses a consumer with a MaxDeliver.
func (s *Subscriber) ensureConsumer(topic string) (*nats.ConsumerInfo, error) {
	stream, err := ensureStream(s.js, topic)
	if err != nil {
		return nil, err
	}

	info, err := s.findConsumer(stream, topic)
	if errors.Is(err, nats.ErrConsumerNotFound) {
		info, err = s.createConsumer(stream, topic)
	}

	if err == nil && info.Name == s.consumerName(topic) && s.hasOutgrown(info) {
		info, err = s.raiseLimit(info, topic)
	}

	if err != nil {
		return nil, fmt.Errorf("consumer %q of stream %q: %w", s.durable.Name, stream, err)
	}

	return info, checkMaxDeliver(info)
}

// createConsumer creates the preset's own consumer, which starts at the oldest message. Nothing distinguishes a new
// service from a service whose consumer Watermill has deleted, and any later start could skip events.
func (s *Subscriber) createConsumer(stream, topic string) (*nats.ConsumerInfo, error) {
	config := s.presetConfig(topic)

	// Use the high limit only if the members of the queue group can give waiting messages back (see share.go).
	// Otherwise the first member would keep that many messages to itself.
	if config.MaxAckPending > s.lowLimit() {
		limits, err := s.js.StreamInfo(stream)
		if err != nil || !allowsReturns(limits) {
			config.MaxAckPending = s.lowLimit()
		}
	}

	info, err := s.addConsumer(stream, &config)
	if err == nil && info.NumPending > 0 {
		fields := watermill.LogFields{
			"topic": topic, "nats_stream": stream, "nats_consumer": config.Durable, "messages": info.NumPending,
			"fix": "If Watermill's subscriber has handled them, stop the service and recreate the consumer after them.",
		}
		preset.Notice(s.logger, "The consumer is new, and receives all messages that the stream already holds", fields)
	}

	return info, err
}

func (s *Subscriber) presetConfig(topic string) nats.ConsumerConfig {
	name := s.consumerName(topic)

	limit := max(defaultMaxAckPending, s.settings.Prefetch)
	if s.settings.OrderingKey != nil {
		limit = s.lowLimit()
	}

	return nats.ConsumerConfig{
		Durable:        name,
		DeliverGroup:   name,
		DeliverSubject: s.conn.NewInbox(),
		FilterSubject:  topic,
		DeliverPolicy:  nats.DeliverAllPolicy,
		AckPolicy:      nats.AckExplicitPolicy,
		AckWait:        presetAckWait,
		MaxDeliver:     -1,
		MaxAckPending:  limit,
	}
}

// lowLimit returns the MaxAckPending that replaces the default if there is an ordering key, if the server refuses the
// default, or if members cannot give waiting messages back.
func (s *Subscriber) lowLimit() int {
	return max(min(defaultMaxAckPending, windowsPerConsumer*s.settings.Prefetch), s.settings.Prefetch)
}

// addConsumer creates a consumer, or returns the consumer that another instance has created first.
func (s *Subscriber) addConsumer(stream string, config *nats.ConsumerConfig) (*nats.ConsumerInfo, error) {
	info, err := s.withinCap(s.js.AddConsumer, stream, config)
	if err != nil {
		if existing, lookupErr := s.js.ConsumerInfo(stream, cmp.Or(config.Durable, config.Name)); lookupErr == nil {
			return existing, nil
		}
	}

	return info, err
}

// hasOutgrown reports whether the prefetch exceeds a MaxAckPending that the preset may have chosen for a lower
// prefetch. The server does not say who has set the limit, so hasOutgrown guesses from its value and from the deliver
// subject.
func (s *Subscriber) hasOutgrown(info *nats.ConsumerInfo) bool {
	limit := info.Config.MaxAckPending
	mayBeGenerated := limit == defaultMaxAckPending || limit%windowsPerConsumer == 0

	return limit < s.settings.Prefetch && mayBeGenerated && s.hasGeneratedSubject(info)
}

func (s *Subscriber) raiseLimit(info *nats.ConsumerInfo, topic string) (*nats.ConsumerInfo, error) {
	config := info.Config
	config.MaxAckPending = s.presetConfig(topic).MaxAckPending

	raised, err := s.withinCap(s.js.UpdateConsumer, info.Stream, &config)
	if err != nil {
		return nil, err
	}

	fields := watermill.LogFields{
		"topic": topic, "nats_consumer": info.Name, "from": info.Config.MaxAckPending, "to": config.MaxAckPending,
	}
	preset.Notice(s.logger, "The consumer's MaxAckPending was below the prefetch, and has been raised", fields)

	return raised, nil
}

// consumerRequest creates or updates a consumer.
type consumerRequest func(stream string, config *nats.ConsumerConfig, opts ...nats.JSOpt) (*nats.ConsumerInfo, error)

// withinCap sends a request. If the server or the stream caps MaxAckPending, it lowers the limit in config, and tries
// once more.
func (s *Subscriber) withinCap(
	send consumerRequest, stream string, config *nats.ConsumerConfig,
) (*nats.ConsumerInfo, error) {
	info, err := send(stream, config)

	refusal, ok := errors.AsType[*nats.APIError](err)

	isCapped := ok && refusal.ErrorCode == codeLimitTooHigh
	if !isCapped || config.MaxAckPending <= s.lowLimit() {
		return info, err
	}

	config.MaxAckPending = s.lowLimit()

	return send(stream, config)
}

func checkMaxDeliver(info *nats.ConsumerInfo) error {
	if limit := info.Config.MaxDeliver; limit > 0 {
		return fmt.Errorf("consumer %q has MaxDeliver %d, so restarts and outages can drop messages: set it to -1, "+
			"and remove any BackOff",
			info.Name, limit)
	}

	return nil
}

// consumerName includes the topic, because one stream may store several topics of a consumer.
func (s *Subscriber) consumerName(topic string) string {
	return escapeName(s.durable.Name + "_" + topic)
}

// escapeName writes the characters that JetStream forbids in names as "~" and two hex digits. Different inputs keep
// different names. Servers store progress under these names, so the encoding must never change.
func escapeName(name string) string {
	var escaped strings.Builder

	for _, b := range []byte(name) {
		if b <= ' ' || strings.IndexByte(`.*>/\%~`, b) >= 0 {
			fmt.Fprintf(&escaped, "~%02X", b)
		} else {
			escaped.WriteByte(b)
		}
	}

	return escaped.String()
}
