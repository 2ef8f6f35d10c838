package nats

import (
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
)

// findConsumer returns the existing consumer with which the preset continues, or nats.ErrConsumerNotFound. It returns
// another error if the service has a position in a consumer that the preset cannot use, because a new consumer would
// deliver the whole stream again.
//
// There are two main candidates. For the service "billing" and the topic "orders", they are:
//
//	former   "billing", as created by Watermill's subscriber with a DurablePrefix
//	own      "billing_orders", as created by the preset
//
// If former does not exist, findWithoutDurable also considers the consumer of Watermill's pkg/jetstream, and a
// [bookmark].
func (s *Subscriber) findConsumer(stream, topic string) (*nats.ConsumerInfo, error) {
	former, err := s.js.ConsumerInfo(stream, escapeName(s.durable.Name))
	if err != nil && !errors.Is(err, nats.ErrConsumerNotFound) {
		return nil, err
	}

	own, err := s.lookUpOptional(stream, s.consumerName(topic))
	if err != nil {
		return nil, err
	}

	switch {
	case own != nil && own.PushBound: // another instance uses own, and all instances must share a consumer
		return own, nil
	case former == nil:
		return s.findWithoutDurable(stream, topic, own)
	case isPush(former) && readsTopic(former.Config, stream, topic): // prefer former, unless it is unused and behind
		superseded := own != nil && !former.PushBound && ackFloorOf(own) > ackFloorOf(former)
		if superseded {
			return own, nil
		}

		return former, nil
	case own != nil:
		return own, nil
	case !overlapsAny(filtersOf(former.Config), topic): // former serves another topic of this service
		return nil, nats.ErrConsumerNotFound
	}

	return s.adopt(former, topic)
}

// findWithoutDurable looks for the service's position if no consumer has the service's name. own may be nil.
func (s *Subscriber) findWithoutDurable(stream, topic string, own *nats.ConsumerInfo) (*nats.ConsumerInfo, error) {
	if own == nil && stream == topic { // Watermill's pkg/jetstream reads only such streams
		grouped, err := s.lookUpOptional(stream, "watermill__"+s.durable.Name+"__"+topic)

		switch {
		case err != nil:
			return nil, err
		case grouped != nil && grouped.Config.Durable == "":
			// This is a GroupedConsumer, which the server deletes 5 s after the last pull. awaitTurn waits for that.
			return grouped, nil
		case grouped != nil:
			return s.adopt(grouped, topic)
		}
	}

	successor, err := s.resumeFromBookmark(stream, topic)
	if !errors.Is(err, nats.ErrConsumerNotFound) {
		return successor, err
	}

	if own != nil {
		return own, nil
	}

	// Since findConsumer's lookup, another instance may have created the successor (see successor.go) and removed the
	// bookmark. So look for the service's name once more.
	late, _ := s.lookUpOptional(stream, escapeName(s.durable.Name))
	if late != nil && overlapsAny(filtersOf(late.Config), topic) {
		return s.adopt(late, topic)
	}

	return nil, err
}

// adopt returns former if the preset can use it, and otherwise an error that says how to continue at its position.
func (s *Subscriber) adopt(former *nats.ConsumerInfo, topic string) (*nats.ConsumerInfo, error) {
	info, err := s.js.StreamInfo(former.Stream)
	if err != nil {
		return nil, fmt.Errorf("looking up the stream's subjects: %w", err)
	}

	err = checkMaxDeliver(former)
	if err == nil {
		err = checkAdoptable(info.Config, former, topic)
	}

	if err != nil {
		return nil, fmt.Errorf("%w; to replace it, create the push consumer %q with explicit acks, a deliver group, "+
			"a deliver subject from NewInbox() of nats.go, the filter %q and the start sequence %d, "+
			"and delete the old consumer once it is unused (on a work queue, only delete it)",
			err, s.consumerName(topic), topic, ackFloorOf(former)+1)
	}

	return former, nil
}

// checkAdoptable returns an error unless the consumer pushes exactly the messages of the topic. With other subjects,
// the preset would either give the handler messages that it has not asked for, or leave them unread.
func checkAdoptable(stream nats.StreamConfig, consumer *nats.ConsumerInfo, topic string) error {
	if !isPush(consumer) {
		return errors.New("cannot continue with a pull consumer")
	}

	stored := storedSubjects(stream)
	delivered := selectSubjects(stored, filtersOf(consumer.Config))
	wanted := selectSubjects(stored, []string{topic})

	if !coversAll(wanted, delivered) || !coversAll(delivered, wanted) {
		return fmt.Errorf("it delivers %q, but the topic is %q", strings.Join(delivered, ", "), topic)
	}

	return nil
}

// lookUpOptional returns nil for a consumer that does not exist, cannot exist, or is hidden by the user's permissions.
func (s *Subscriber) lookUpOptional(stream, name string) (*nats.ConsumerInfo, error) {
	info, err := s.js.ConsumerInfo(stream, name)
	hidden := isTimeout(err) && denialOf(s.conn, "CONSUMER.INFO."+stream+"."+name) != nil

	if errors.Is(err, nats.ErrConsumerNotFound) || errors.Is(err, nats.ErrInvalidConsumerName) || hidden {
		return nil, nil // these errors mean that there is no consumer to use
	}

	return info, err
}

// readsTopic reports whether a consumer filters by the topic, or reads a whole stream that is named after the topic.
func readsTopic(config nats.ConsumerConfig, stream, topic string) bool {
	return config.FilterSubject == topic || (stream == topic && config.FilterSubject == "")
}

func isPush(consumer *nats.ConsumerInfo) bool { return consumer.Config.DeliverSubject != "" }
