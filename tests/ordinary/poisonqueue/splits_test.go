package poisonqueue_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// splitInPlace passes the delivered message once for each word of its payload, so the inbox sees no copy. Each call
// reverses the order, which a map could do too.
func splitInPlace(h message.HandlerFunc) message.HandlerFunc {
	var calls atomic.Int64

	return func(msg *message.Message) (all []*message.Message, _ error) {
		ids := strings.Fields(string(msg.Payload))
		if calls.Add(1)%2 == 0 {
			slices.Reverse(ids)
		}

		for _, id := range ids {
			msg.Payload = []byte(id)
			msg.Metadata.Set("event_id", id)

			outputs, err := h(msg)
			if all = append(all, outputs...); err != nil {
				return all, err
			}
		}

		return all, nil
	}
}

func TestAMessageThatIsSplitInPlaceLosesNoPartToAPublishersError(t *testing.T) {
	t.Parallel()

	parts := []string{"a", "b", "c"}

	for failing := range int64(len(parts)) {
		for _, returns := range []bool{false, true} {
			name := fmt.Sprintf("in part %s, with receipts %t", parts[failing], returns)

			testdb.ForEach(t, []testdb.Engine{testdb.Default()}, name, func(t *testing.T, db *testdb.DB) {
				s, topics, router, orders := fixture.New(t, db), running.NewPubSub(t), running.NewRouter(t), running.NewBroker()
				receipts := running.Collect(t, topics, "receipts")

				events := fixture.NewPublisher(t, s.Inbox, "events", &scripted{Publisher: topics, answer: failingCall(failing+1, errNoLeader)})

				poisonQueue, err := middleware.PoisonQueue(topics, "poison")
				require.OK(t, err)

				router.AddMiddleware(inbox.FailuresOnly(poisonQueue), splitInPlace, s.Inbox.Middleware)
				router.AddPlugin(s.Inbox.Plugin)
				router.AddHandler("billing", "orders", orders, "receipts", events, func(msg *message.Message) (outputs []*message.Message, _ error) {
					ctx, part := msg.Context(), msg.Metadata.Get("event_id")
					if returns {
						outputs = append(outputs, message.NewMessage(part, nil))
					}

					return outputs, errors.Join(s.Write(ctx, part), events.Publish("audit", message.NewMessageWithContext(ctx, "entry-"+part, nil)))
				})
				running.Run(t, router)

				msg := message.NewMessageWithContext(t.Context(), "1", []byte(strings.Join(parts, " ")))
				require.Equal(t, "acked", isMessageAcked(t, orders, msg), true)
				db.RequireOnce(t, parts...)

				if returns {
					require.Eventually(t, "the receipts", func() bool { return len(receipts()) >= len(parts) })
					require.Equal(t, "receipts", slices.Sorted(slices.Values(message.Messages(receipts()).IDs())), parts)
				}
			})
		}
	}
}

// docs/identity.md asks for a new message for each part.
func TestAMessageThatIsSplitIntoNewMessagesLosesNoPartToARefusal(t *testing.T) {
	t.Parallel()

	db, parts := testdb.OpenWithEffects(t, testdb.Default()), []string{"a", "b"}
	s, router, orders := fixture.New(t, db), running.NewRouter(t), running.NewBroker()

	audit := &scripted{Publisher: running.NewPubSub(t), answer: failingCall(1, errors.New("message too large"))}
	events := fixture.NewPublisher(t, s.Inbox, "events", audit)

	split := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			for _, id := range parts {
				if _, err := h(message.NewMessageWithContext(msg.Context(), id, nil)); err != nil {
					return nil, err
				}
			}

			return nil, nil
		}
	}

	router.AddMiddleware(inbox.FailuresOnly(nil), split, s.Inbox.Middleware)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		entry := message.NewMessageWithContext(msg.Context(), "entry-"+msg.UUID, nil)

		return errors.Join(s.Write(msg.Context(), msg.UUID), events.Publish("audit", entry))
	})
	running.Run(t, router)

	for _, want := range []bool{false, true} {
		require.Equal(t, "acked", isMessageAcked(t, orders, message.NewMessageWithContext(t.Context(), "1", nil)), want)
	}

	db.RequireOnce(t, parts...)
}
