package poisoning_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-aws/sns"
	"github.com/ThreeDotsLabs/watermill-aws/sqs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// mockSQS has every queue, and rejects messages with the error codes of SQS's JSON protocol.
func mockSQS(w http.ResponseWriter, r *http.Request) {
	var sent struct {
		MessageBody       string
		MessageAttributes map[string]struct{ StringValue string }
	}

	_ = json.NewDecoder(r.Body).Decode(&sent)
	note, hasNote := sent.MessageAttributes["note"]

	reject := func(code, text string) {
		w.Header().Set("X-Amzn-Query-Error", code+";Sender")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = fmt.Fprintf(w, `{"__type": "com.amazonaws.sqs#%s", "message": %q}`, code, text)
	}

	switch {
	case hasNote && note.StringValue == "":
		reject("InvalidParameterValue", "the attribute note has no value")
	case sent.MessageAttributes != nil && sent.MessageBody == "":
		reject("MissingParameter", "The request must contain the parameter MessageBody.")
	case len(sent.MessageBody) > 1<<20:
		reject("InvalidParameterValue", "the body is above the queue's limit")
	case strings.Contains(sent.MessageBody, "\x00"):
		reject("InvalidMessageContents", "the body has a forbidden character")
	default:
		_, _ = fmt.Fprintf(w, `{"QueueUrl": "http://%s/invoices"}`, r.Host)
	}
}

// mockSNS rejects messages with the error codes that the SDK declares for Publish.
func mockSNS(w http.ResponseWriter, r *http.Request) {
	reject := func(code, text string) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = fmt.Fprintf(w, `<ErrorResponse><Error><Type>Sender</Type><Code>%s</Code><Message>%s</Message></Error></ErrorResponse>`, code, text)
	}

	switch body := r.PostFormValue("Message"); {
	case body == "":
		reject("InvalidParameter", "Invalid parameter: Empty message")
	case len(body) > 1<<18:
		reject("InvalidParameter", "Invalid parameter: Message too long")
	default:
		reject("ParameterValueInvalid", "the attribute note has no value")
	}
}

// awsAt returns the settings for a mock.
func awsAt(t *testing.T, mock http.HandlerFunc) aws.Config {
	t.Helper()

	server := httptest.NewServer(mock)
	t.Cleanup(server.Close)

	return aws.Config{Region: "local", Credentials: aws.AnonymousCredentials{}, BaseEndpoint: &server.URL}
}

func onSQS(t *testing.T) (message.Publisher, error) {
	return sqs.NewPublisher(sqs.PublisherConfig{
		AWSConfig: awsAt(t, mockSQS),
		OptFns:    []func(*awssqs.Options){func(o *awssqs.Options) { o.DisableMessageChecksumValidation = true }},
	}, watermill.NopLogger{})
}

func onSNS(t *testing.T) (message.Publisher, error) {
	return sns.NewPublisher(sns.PublisherConfig{AWSConfig: awsAt(t, mockSNS), TopicResolver: sns.TransparentTopicResolver{}}, watermill.NopLogger{})
}

func TestAnOutputThatAWSRejectsIsPoisonedAtOnce(t *testing.T) {
	t.Parallel()

	emptyAttribute := &message.Message{UUID: "invoice", Payload: []byte("{}"), Metadata: message.Metadata{"note": ""}}
	large, empty := message.NewMessage("invoice", []byte(strings.Repeat("x", 2<<20))), message.NewMessage("invoice", nil)

	for name, c := range map[string]struct {
		connect func(*testing.T) (message.Publisher, error)
		output  *message.Message
	}{
		"SQS, an empty attribute":    {onSQS, emptyAttribute},
		"SQS, a large payload":       {onSQS, large},
		"SQS, an empty payload":      {onSQS, empty},
		"SQS, a forbidden character": {onSQS, message.NewMessage("invoice", []byte("\x00"))},
		"SNS, an empty attribute":    {onSNS, emptyAttribute},
		"SNS, a large payload":       {onSNS, large},
		"SNS, an empty payload":      {onSNS, empty},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			pub, err := c.connect(t)
			running.CloseLater(t, pub, err)
			requirePoisonedAtOnce(t, pub, "invoices", c.output)
		})
	}
}
