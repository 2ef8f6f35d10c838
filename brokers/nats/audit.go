package nats

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// audit logs how a preset's stream and consumer skip messages, or may skip them. It covers the life of one consumer.
type audit struct {
	topic  string
	logger watermill.LoggerAdapter
	fields watermill.LogFields

	filters []string // the consumer's filters when the audit began
	skips   *skipDetector
	warned  string // the hazards that were logged last
}

// newAudit begins the audit of the consumer to which a preset has just bound. For other subscribers, it returns the
// zero value.
func (c *consumer) newAudit() audit {
	if !c.isPreset() {
		return audit{}
	}

	return audit{
		topic:   c.topic,
		logger:  c.logger,
		fields:  c.fields.Add(watermill.LogFields{"nats_stream": c.bound.Stream, "nats_consumer": c.bound.Name}),
		filters: filtersOf(c.bound.Config),
		skips:   newSkipDetector(c.bound),
	}
}

// review logs the hazards (settings that can lose or withhold messages) and the skipped messages that the server's
// latest reports show. unfit is a hazard that the caller has found, or nil. stream is nil if it cannot be looked up.
// review returns an error if the topic's new messages cannot reach the consumer.
func (a *audit) review(stream *nats.StreamInfo, consumer *nats.ConsumerInfo, unfit error) error {
	var text string

	hazards := errors.Join(unfit, a.findHazards(consumer))
	if hazards != nil {
		text = hazards.Error()
	}

	if text != "" && text != a.warned {
		bridge.LogError(a.logger, "nats-unsafe-consumer", hazards, a.fields)
	}

	a.warned = text

	if stream == nil {
		return nil
	}

	a.reportSkips(a.skips.compare(stream, consumer), stream)

	return checkRouting(stream.Config, consumer, a.topic)
}

func (a *audit) findHazards(consumer *nats.ConsumerInfo) error {
	config := consumer.Config
	hazards := []error{checkMaxDeliver(consumer)}

	if config.HeadersOnly {
		hazards = append(hazards, errors.New("HeadersOnly is set, so handlers get no payloads"))
	}

	if config.InactiveThreshold > 0 {
		hazards = append(hazards, fmt.Errorf("InactiveThreshold is set, "+
			"so the server deletes the consumer and its position when the service is down for %s",
			config.InactiveThreshold))
	}

	if filters := filtersOf(config); !slices.Equal(filters, a.filters) {
		hazards = append(hazards, fmt.Errorf("the filter has changed from %q to %q", a.filters, filters))
	}

	return errors.Join(hazards...)
}

// checkRouting returns an error if messages that are published to the topic cannot reach the consumer.
func checkRouting(stream nats.StreamConfig, consumer *nats.ConsumerInfo, topic string) error {
	if !overlapsAny(stream.Subjects, topic) {
		return fmt.Errorf("stream %q no longer stores the topic: add it to the stream's subjects, "+
			"or, if it has moved, let the consumer catch up and then restart the service",
			stream.Name)
	}

	filters := filtersOf(consumer.Config)
	stored := transformedTopic(stream, topic)

	if !overlapsAny(filters, stored) && len(stream.Sources) == 0 {
		return fmt.Errorf("stream %q stores the topic as %q, but consumer %q has the filter %q",
			stream.Name, stored, consumer.Name, filters)
	}

	return nil
}

func (a *audit) reportSkips(found skips, stream *nats.StreamInfo) {
	fields := a.fields.Add(watermill.LogFields{"nats_first_sequence": stream.State.FirstSeq})

	switch {
	case found.atLeast > 0:
		bridge.LogError(a.logger, "nats-skipped-messages",
			fmt.Errorf("at least %d messages were skipped", found.atLeast), fields)
	case found.possible && found.backlogged:
		bridge.LogError(a.logger, "nats-skipped-messages",
			errors.New("the stream's limits have overtaken the consumer's backlog"), fields)
	case found.possible:
		preset.Notice(a.logger,
			"The stream has removed unread messages, which may have had this topic",
			fields)
	}
}

// reportRecreation logs where a recreated consumer starts. stream is nil if it is not known to be the former stream.
func (a *audit) reportRecreation(cause error, stream *nats.StreamInfo, consumer *nats.ConsumerInfo) {
	config := consumer.Config

	if config.DeliverPolicy == nats.DeliverAllPolicy {
		bridge.LogError(a.logger, "nats-consumer-restarted", cause, a.fields)
	} else {
		bridge.LogError(a.logger, "nats-consumer-recreated", cause,
			a.fields.Add(watermill.LogFields{"nats_start_sequence": config.OptStartSeq}))
	}

	a.reportRemovals(cause, stream, consumer)
}

// reportRemovals logs if the stream may have removed unhandled messages while the consumer was missing. An interest
// stream drops the messages that no consumer wants, whereas a work queue keeps them. stream may be nil.
func (a *audit) reportRemovals(cause error, stream *nats.StreamInfo, consumer *nats.ConsumerInfo) {
	if stream == nil || stream.Config.Retention == nats.WorkQueuePolicy {
		return
	}

	start := consumer.Config.OptStartSeq

	startRemoved := start > 0 && stream.State.FirstSeq > start

	if stream.Config.Retention == nats.InterestPolicy || startRemoved {
		bridge.LogError(a.logger, "nats-possible-gap", cause,
			a.fields.Add(watermill.LogFields{
				"nats_first_sequence": stream.State.FirstSeq,
				"nats_retention":      stream.Config.Retention.String(),
			}))
	}
}
