package faults_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestFaultsWhileOutputsAreDeleted(t *testing.T) {
	t.Parallel()

	values := running.HandlerContext(t, "invoices")

	for _, engine := range testdb.Sample(t, "", scenario{}.engines(0)...) {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()

			s := newStage(t, engine, scenario{longLived: true}, values)

			p := s.start()
			defer p.stop(t)

			s.runDeletion(p) // prepares the statements

			boundaries := s.runDeletion(p)
			require.Equal(t, "the deletion has sent something", boundaries > 0, true)

			for at := 1; at <= boundaries; at++ {
				for _, kind := range faultdriver.Kinds {
					s.runDeletion(p, faultdriver.Fault{At: at, Kind: kind})
				}
			}
		})
	}
}

// runDeletion records the progress of a published and of an unpublished event under faults, and then again without faults.
// It returns how many boundaries the first attempt had.
func (s *stage) runDeletion(p process, faults ...faultdriver.Fault) (boundaries int) {
	s.t.Helper()

	published, unpublished, sent := s.newEvent(), s.newEvent(), &outputs{}
	after := fmt.Sprintf(" after the faults %v", faults)

	s.connector.Arm()
	require.Equal(s.t, "outputs", len(s.publish(p, published)), outputsPerEvent)
	require.OK(s.t, s.deliver(p, unpublished, sent))

	s.connector.Arm(faults...)
	fixture.DeletePublished(s.t, p.inbox)
	boundaries = len(s.connector.Passed())

	s.connector.Arm()
	require.Equal(s.t, "outputs of the published event"+after, len(s.publish(p, published)), 0)
	fixture.DeletePublished(s.t, p.inbox)
	require.Equal(s.t, "rows"+after, s.db.Count(s.t, "inbox_outputs"), 1)
	require.Equal(s.t, "rows that wait"+after, fixture.CountWaiting(s.t, s.db), 1)

	sent.sets = append(sent.sets, s.publish(p, unpublished))
	require.OK(s.t, sent.check(false))

	return boundaries
}

// publish delivers an event, and acks it like a router that has published the outputs.
func (s *stage) publish(p process, event string) []*message.Message {
	s.t.Helper()

	msg := message.NewMessageWithContext(s.values, event, []byte("payload"))

	out, err := p.inbox.Middleware(s.handle)(msg)
	require.OK(s.t, err)

	for _, output := range out {
		output.SetContext(withRouterValues{output.Context(), s.values})
	}

	msg.Ack()

	return out
}

// withRouterValues is the context of a returned message that a router is about to publish.
type withRouterValues struct {
	context.Context

	router context.Context
}

func (c withRouterValues) Value(key any) any {
	if value := c.router.Value(key); value != nil {
		return value
	}

	return c.Context.Value(key)
}
