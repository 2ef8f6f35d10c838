package cancellations_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// slowOnce are the events whose queries time out in their first delivery.
var slowOnce = []string{"order-1", "order-4", "order-7"}

// nacking is a service on watermill-amqp whose handler nacks a message after two slow queries.
type nacking struct {
	returnsError bool // the error of the second query
	isPlain      bool
	inFront      func(poisonQueue message.HandlerMiddleware) []message.HandlerMiddleware
}

// nackResult has the events of the log's error lines, and the number of poison copies.
type nackResult struct {
	Logged   []string
	Poisoned int
}

func TestANackAfterAQuerysTimeout(t *testing.T) {
	t.Parallel()

	type middlewares = []message.HandlerMiddleware

	retry := middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}.Middleware
	alone := func(message.HandlerMiddleware) middlewares { return nil }
	ordinary := func(message.HandlerMiddleware) middlewares { return middlewares{inbox.FailuresOnly(nil)} }
	plainQueue := func(queue message.HandlerMiddleware) middlewares { return middlewares{queue} }
	readme := func(queue message.HandlerMiddleware) middlewares {
		return middlewares{inbox.FailuresOnly(queue), retry}
	}

	for name, c := range map[string]struct {
		nacking
		logged []string
	}{
		"with an error is logged on plain Watermill":  {nacking{returnsError: true, isPlain: true, inFront: alone}, slowOnce},
		"with an error is logged":                     {nacking{returnsError: true, inFront: ordinary}, slowOnce},
		"with an error is logged behind Retry":        {nacking{returnsError: true, inFront: readme}, slowOnce},
		"with nil is not poisoned on plain Watermill": {nacking{isPlain: true, inFront: plainQueue}, nil},
		"with nil is logged, and not poisoned":        {nacking{inFront: plainQueue}, slowOnce},
		"with nil is logged behind Retry":             {nacking{inFront: readme}, slowOnce},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, "the result", c.run(t), nackResult{Logged: c.logged})
		})
	}
}

func (n nacking) run(t *testing.T) nackResult {
	s, log := newService(t, wiring{}), fixture.NewLog()
	router, pool := message.NewDefaultRouter(log), s.db.DB

	poisonQueue, err := middleware.PoisonQueue(&s.poisonTopic, "poison")
	require.OK(t, err)

	router.AddMiddleware(n.inFront(poisonQueue)...)

	if !n.isPlain {
		inboxed := fixture.New(t, s.db)
		pool, log = inboxed.Inbox.DB(), inboxed.Log

		router.AddMiddleware(inboxed.Inbox.Middleware)
		router.AddPlugin(inboxed.Inbox.Plugin)
	}

	var nacked sync.Map

	router.AddConsumerHandler("billing", s.topic, fillQueue(t, s)(), func(msg *message.Message) error {
		if _, again := nacked.LoadOrStore(msg.UUID, true); again || !slices.Contains(slowOnce, msg.UUID) {
			return s.db.WriteEffect(msg.Context(), pool, msg.UUID)
		}

		_ = testdb.UntilInterrupted(func() error { return slowQuery(msg.Context(), s.db, pool) })
		err := slowQuery(msg.Context(), s.db, pool)

		msg.Nack()

		if n.isPlain { // the subscriber cancels a message at its nack, which the inbox passes on after the return
			<-msg.Context().Done()
		}

		if !n.returnsError {
			return nil
		}

		return err
	})
	stop := running.Run(t, router)

	s.db.AwaitEffects(t, events...)
	stop()
	s.db.RequireOnce(t, events...)

	return nackResult{loggedEvents(log, n.isPlain), s.poisonTopic.Calls()}
}

func slowQuery(ctx context.Context, db *testdb.DB, pool *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, shortTimeout)
	defer cancel()

	return pool.QueryRowContext(ctx, db.SlowQuery()).Scan(new(string))
}

// loggedEvents returns the sorted events of the router's lines on plain Watermill, and otherwise of the inbox's lines.
func loggedEvents(log fixture.Log, isPlain bool) (ids []string) {
	for _, entry := range log.Errors() {
		switch {
		case isPlain:
			ids = append(ids, fmt.Sprint(entry.Fields["message_uuid"]))
		case entry.Fields["warning"] == "nacked-after-timeout" && errors.Is(entry.Err, context.DeadlineExceeded):
			ids = append(ids, fmt.Sprint(entry.Fields["event_id"]))
		default:
			ids = append(ids, entry.Msg)
		}
	}

	slices.Sort(ids)

	return ids
}
