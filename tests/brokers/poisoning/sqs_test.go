package poisoning_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-aws/sqs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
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
	case len(sent.MessageBody) > 1<<20:
		reject("InvalidParameterValue", "the body is above the queue's limit")
	case strings.Contains(sent.MessageBody, "\x00"):
		reject("InvalidMessageContents", "the body has a forbidden character")
	default:
		_, _ = fmt.Fprintf(w, `{"QueueUrl": "http://%s/invoices"}`, r.Host)
	}
}

func TestAnOutputThatSQSRejectsIsPoisonedAtOnce(t *testing.T) {
	t.Parallel()

	for name, output := range map[string]*message.Message{
		"an empty attribute":    {UUID: "invoice", Payload: []byte("{}"), Metadata: message.Metadata{"note": ""}},
		"a large payload":       message.NewMessage("invoice", []byte(strings.Repeat("x", 2<<20))),
		"a forbidden character": message.NewMessage("invoice", []byte("\x00")),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			server := httptest.NewServer(http.HandlerFunc(mockSQS))
			t.Cleanup(server.Close)

			pub, err := sqs.NewPublisher(sqs.PublisherConfig{
				AWSConfig: aws.Config{Region: "local", Credentials: aws.AnonymousCredentials{}, BaseEndpoint: &server.URL},
				OptFns:    []func(*awssqs.Options){func(o *awssqs.Options) { o.DisableMessageChecksumValidation = true }},
			}, watermill.NopLogger{})
			running.CloseLater(t, pub, err)

			s, router, orders := fixture.New(t, testdb.OpenWithEffects(t, testdb.Default())), running.NewRouter(t), running.NewBroker()
			topic := running.NewPubSub(t)
			poisoned := running.Collect(t, topic, "poison")

			queue, err := middleware.PoisonQueue(topic, "poison")
			require.OK(t, err)

			events, err := s.Inbox.Publisher("events", pub)
			require.OK(t, err)

			router.AddPlugin(s.Inbox.Plugin)
			router.AddMiddleware(inbox.FailuresOnly(queue), s.Inbox.Middleware)
			router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
				invoice := output.Copy()
				invoice.SetContext(msg.Context())

				return events.Publish("invoices", invoice)
			})
			running.Run(t, router)

			orders.DeliverIDs(t, "e1")
			require.Equal(t, "poison copies", running.UUIDs(poisoned()), []string{"e1"})
			require.Equal(t, "the reason", strings.Contains(poisoned()[0].Metadata.Get(middleware.ReasonForPoisonedKey), "too large or invalid"), true)
		})
	}
}
