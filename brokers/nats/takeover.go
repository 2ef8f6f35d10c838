package nats

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
)

// findConsumer returns the existing consumer with which the preset continues, or nats.ErrConsumerNotFound. It returns
// another error if the service has a position in a consumer that the preset cannot use, because a new consumer would
// deliver the whole stream again.
//
// Earlier versions of this package make the first two choices too, so old and new processes share their consumer.
func (s *Subscriber) findConsumer(stream, topic string) (*nats.ConsumerInfo, error) {
	former, err := s.js.ConsumerInfo(stream, escapeName(s.durable.Name))
	if err != nil && !errors.Is(err, nats.ErrConsumerNotFound) {
		return nil, err
	}

	if err == nil && isPush(former) && (former.Config.FilterSubject == topic || stream == topic && former.Config.FilterSubject == "") {
		return former, nil
	}

	own, err := s.js.ConsumerInfo(stream, s.consumerName(topic))
	if !errors.Is(err, nats.ErrConsumerNotFound) {
		return own, err
	}

	if former == nil || !overlapsAny(filtersOf(former.Config), topic) { // then it serves another topic of this service
		return nil, nats.ErrConsumerNotFound
	}

	info, err := s.js.StreamInfo(stream)
	if err != nil {
		return nil, fmt.Errorf("looking up the stream's subjects: %w", err)
	}

	if err := cmp.Or(checkMaxDeliver(former), checkTakeover(info.Config, former, topic)); err != nil {
		return nil, fmt.Errorf("%w; or create the push consumer %q with a deliver group, the filter %q and the start sequence %d",
			err, s.consumerName(topic), topic, ackFloorOf(former)+1)
	}

	return former, nil
}

// checkTakeover returns an error unless the consumer pushes exactly the messages of the topic. With other subjects,
// the preset would either give the handler messages that it has not asked for, or leave them unread.
func checkTakeover(stream nats.StreamConfig, consumer *nats.ConsumerInfo, topic string) error {
	if !isPush(consumer) {
		return errors.New("cannot continue with a pull consumer: read it with Watermill's jetstream package")
	}

	stored := storedSubjects(stream)
	delivered, wanted := selectSubjects(stored, filtersOf(consumer.Config)), selectSubjects(stored, []string{topic})

	if !coversAll(wanted, delivered) || !coversAll(delivered, wanted) {
		return fmt.Errorf("it delivers %q, but the topic is %q: change the topic or the consumer's filter so that they match",
			strings.Join(delivered, ", "), topic)
	}

	return nil
}

func isPush(consumer *nats.ConsumerInfo) bool { return consumer.Config.DeliverSubject != "" }
