package nats

import (
	"encoding/json"
	"errors"

	"github.com/nats-io/nats.go"
)

// requestConsumer sends a request of the JetStream API. Unlike the client, it does not wait for the answer to a request
// that the user's permissions deny.
func (s *Subscriber) requestConsumer(subject string, request []byte) (*consumerReply, error) {
	replies, err := s.conn.SubscribeSync(s.conn.NewInbox() + ".reply")
	if err != nil {
		return nil, err
	}

	defer replies.Unsubscribe() //nolint:errcheck // fails only if the connection is closed

	if err := s.conn.PublishRequest(subject, replies.Subject, request); err != nil {
		return nil, err
	}

	if err := s.conn.FlushTimeout(requestTimeout); err != nil {
		return nil, err
	}

	if denial := denialOf(s.conn, subject); denial != nil {
		return nil, denial
	}

	msg, err := replies.NextMsg(requestTimeout)
	if err != nil {
		return nil, err
	}

	return parseConsumerReply(msg.Data)
}

// consumerReply is the server's answer to a lookup or an update of a consumer.
type consumerReply struct {
	info   nats.ConsumerInfo
	config map[string]json.RawMessage // includes the settings that the client does not know
}

func parseConsumerReply(data []byte) (*consumerReply, error) {
	var raw struct {
		Error  *nats.APIError             `json:"error"`
		Config map[string]json.RawMessage `json:"config"`
	}

	if err := json.Unmarshal(data, &raw); err != nil {
		return nil, err
	}

	if raw.Error != nil {
		return nil, raw.Error
	}

	if raw.Config == nil {
		return nil, errors.New("the server's answer has no consumer")
	}

	reply := &consumerReply{config: raw.Config}

	err := json.Unmarshal(data, &reply.info)

	return reply, err
}
