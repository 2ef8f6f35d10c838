package nats

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/nats-io/nats.go"
)

// holder identifies a consumer's active instance (see term.go). An instance normally moves the consumer to a deliver
// subject of its own. If it cannot, it keeps the subject, and signs the consumer's description with a random id.
type holder struct {
	subject   string // the deliver subject
	signature string // empty if the instance has moved the consumer to the subject
}

// signaturePrefix begins the signature of a [holder] at the end of a consumer's description. The signature is stored
// there because consumers have no metadata before NATS 2.10.
const signaturePrefix = " active-instance="

var (
	errContested     = errors.New("another subscriber has the consumer")
	errUpdateRefused = errors.New("the subscriber may not update the consumer")
)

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

// recordHolder writes the holder's subject and signature to the consumer. The caller has already subscribed to that
// subject. recordHolder looks the consumer up, checks that it still matches the report, and sends its configuration
// back with these two changes. It works on the JSON, to keep the settings that the client does not know.
//
// It returns errContested if the consumer has changed since the report, or if its deliver subject cannot move. It
// returns errUpdateRefused for a permanent refusal, such as a missing permission.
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

// codeConsumerDoesNotExist is the server's answer to an update of a deleted consumer (JSConsumerDoesNotExist).
const codeConsumerDoesNotExist nats.ErrorCode = 10149

// classifyUpdateError turns the failure of an update into errContested or errUpdateRefused, where one of them applies.
func classifyUpdateError(err error) error {
	refusal := new(nats.APIError) // stays zero unless the server has answered
	errors.As(err, &refusal)

	// NATS 2.9 updates no consumer that has a start time. Its code covers any failed update, so only the text tells.
	hasStartTime := refusal.Description == "start time can not be updated"

	switch {
	case refusal.ErrorCode == nats.JSErrCodeConsumerNameExists, refusal.ErrorCode == codeConsumerDoesNotExist:
		return errContested
	case refusal.Code == http.StatusBadRequest, errors.Is(err, nats.ErrPermissionViolation), hasStartTime:
		return fmt.Errorf("%w: %w", errUpdateRefused, err)
	default:
		return err
	}
}
