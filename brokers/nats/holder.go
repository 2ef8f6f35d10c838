package nats

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"github.com/nats-io/nats.go"
)

// signaturePrefix begins the signature of a [holder] at the end of a consumer's description. The signature is stored
// there because consumers have no metadata before NATS 2.10.
const signaturePrefix = " active-instance="

var (
	errContested     = errors.New("another subscriber has the consumer")
	errUpdateRefused = errors.New("the subscriber may not update the consumer")
)

// presetSubject matches the deliver subjects to which a preset moves a consumer, under any instance's inbox prefix.
var presetSubject = regexp.MustCompile(`\.[0-9A-Za-z]{22}\.(active|successor)$|\.\d{19}\.successor$`)

// hasGeneratedSubject reports whether the client or a preset has chosen the deliver subject, so that no set-up depends
// on it.
func (s *Subscriber) hasGeneratedSubject(info *nats.ConsumerInfo) bool {
	subject := info.Config.DeliverSubject
	if presetSubject.MatchString(subject) {
		return true
	}

	// Another client may have created the consumer. Its prefix is unknown, but often like _INBOX_billing or app.inbox.
	hasInboxPrefix := strings.Contains(strings.ToUpper(subject), "INBOX") ||
		strings.HasPrefix(subject, s.conn.Opts.InboxPrefix+".")

	return hasInboxPrefix && clientInbox.MatchString(subject)
}

// holder identifies a consumer's active instance (see term.go). An instance normally moves the consumer to a deliver
// subject of its own. If it cannot, it keeps the subject, and signs the consumer's description with a random id.
type holder struct {
	subject   string // the deliver subject
	signature string // empty if the instance has moved the consumer to the subject
}

func holderOf(info *nats.ConsumerInfo) holder {
	_, signature, _ := strings.Cut(info.Config.Description, signaturePrefix)

	return holder{subject: info.Config.DeliverSubject, signature: signature}
}

// sign returns the description with the holder's signature instead of a former signature.
func (h holder) sign(description string) string {
	description, _, _ = strings.Cut(description, signaturePrefix)
	if h.signature == "" {
		return description
	}

	return description + signaturePrefix + h.signature
}

// consumerReply is the server's answer to a lookup or an update of a consumer.
type consumerReply struct {
	info   nats.ConsumerInfo
	config map[string]json.RawMessage // includes the settings that the client does not know
}

// recordHolder writes the holder's subject and signature to the consumer. The caller has already subscribed to that
// subject. recordHolder returns errContested if the consumer has changed since the report, or if its deliver subject
// cannot move. It returns errUpdateRefused for a permanent refusal, such as a missing permission.
func (s *Subscriber) recordHolder(report *nats.ConsumerInfo, h holder) error {
	current, err := s.requestConsumer("$JS.API.CONSUMER.INFO."+report.Stream+"."+report.Name, nil)
	if err != nil {
		return err
	}

	// If the server has denied the caller's subscription, that denial has arrived before the lookup's answer.
	if denial := denialOf(s.conn, h.subject); denial != nil {
		return fmt.Errorf("%w: %w", errUpdateRefused, denial)
	}

	if holderOf(&current.info) != holderOf(report) || !isSameConsumer(&current.info, report) {
		return errContested
	}

	current.config["deliver_subject"], _ = json.Marshal(h.subject)
	current.config["description"], _ = json.Marshal(h.sign(current.info.Config.Description))

	request, err := json.Marshal(map[string]any{
		"stream_name": report.Stream,
		"config":      current.config,
		"action":      "update",
	})
	if err != nil {
		return err
	}

	updated, err := s.requestConsumer(s.updateSubject(&current.info), request)
	if err != nil {
		return classifyUpdateError(err)
	}

	// Before NATS 2.10, the update recreates a consumer that was deleted since the lookup. That consumer would replay
	// the stream, so delete it again.
	recreated := !updated.info.Created.Equal(current.info.Created) &&
		ackFloorOf(&updated.info) < ackFloorOf(&current.info)
	if recreated {
		if err := s.js.DeleteConsumer(report.Stream, report.Name); err != nil {
			return err
		}

		return errContested
	}

	return nil
}

// updateSubject returns the API subject for updating a consumer. It must be the subject that the client would use,
// because the user's permissions name that subject.
func (s *Subscriber) updateSubject(info *nats.ConsumerInfo) string {
	var major, minor int

	name := info.Stream + "." + info.Name

	_, err := fmt.Sscanf(s.conn.ConnectedServerVersion(), "%d.%d", &major, &minor)
	if err == nil && major == 2 && minor < 9 {
		return "$JS.API.CONSUMER.DURABLE.CREATE." + name
	}

	if filter := info.Config.FilterSubject; filter != "" && filter != ">" {
		name += "." + filter
	}

	return "$JS.API.CONSUMER.CREATE." + name
}

func classifyUpdateError(err error) error {
	refusal := new(nats.APIError) // stays zero unless the server has answered
	errors.As(err, &refusal)

	switch {
	case refusal.ErrorCode == nats.JSErrCodeConsumerNameExists, refusal.ErrorCode == codeConsumerDoesNotExist:
		return errContested
	case refusal.Code == http.StatusBadRequest, errors.Is(err, nats.ErrPermissionViolation):
		return fmt.Errorf("%w: %w", errUpdateRefused, err)
	default:
		return err
	}
}

// codeConsumerDoesNotExist is the server's answer to an update of a deleted consumer (JSConsumerDoesNotExist).
const codeConsumerDoesNotExist nats.ErrorCode = 10149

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
