package histories_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Both consumers get the same events. Billing runs under the middleware, and the view behind a subscriber.
const (
	billing, view     = "billing", "view"
	source, newSource = "orders", "shop.orders"
)

// ending is how the handlers of a step end, after they have called Once.
type ending string

const (
	succeed ending = "succeeds"
	fail    ending = "fails"
	refuse  ending = "is refused"                   // in the view: rejects its event
	die     ending = "is killed before its publish" // in the view: succeeds
)

var withEventTime = inbox.WithEventTime(func(msg *message.Message) (time.Time, bool) { return sentAt, msg.UUID == unorderedID })

// start returns a new process, which knows nothing of the earlier steps.
func (h *history) start(consumer string, opts ...inbox.Option) *inbox.Inbox {
	opts = append(opts, fixture.Consumer(consumer), fixture.Source(h.source), inbox.WithLogger(fixture.NewLog()),
		inbox.WithRetention(time.Hour), inbox.WithDeadLetterRetention(time.Hour), inbox.WithoutPreparedStatements(), withEventTime)

	if h.source == newSource {
		opts = append(opts, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Source = source

			return ev, true
		}))
	}

	return h.db.NewUnmigrated(h.t, opts...)
}

func (c sent) message() *message.Message {
	msg := message.NewMessage(c.id, []byte(c.marker()))
	msg.Metadata.Set("customer", c.marker())

	if c.id == timedID {
		msg.Metadata.Set("account", "savings")
	} else if c.id != unorderedID {
		msg.Metadata.Set("account", "current")
	}

	return msg
}

// work is the part that both handlers share. It returns the effect to write.
func (h *history) work(msg *message.Message, end ending) (effect string, err error) {
	ev, _ := inbox.EventFromContext(msg.Context())
	marker := markers.FindString(string(msg.Payload))

	if ev.Consumer == view || h.db.Engine.Dialect != inbox.SQLite { // SQLite allows no Once under the middleware
		_, err = inbox.Once(msg.Context(), "mail", func(context.Context) ([]byte, error) {
			h.calls.Add(event{ev.Consumer, ev.ID})

			return []byte(marker), nil
		})
	}

	if err == nil && (end == fail || end == refuse) {
		err = errors.New("no account of " + marker)
	}

	return ev.Consumer + " " + ev.ID + " " + sentOf(marker).person, err
}

// bill delivers messages to a process, and reports which of them are acked. The process then deletes its published outputs.
func (h *history) bill(ib *inbox.Inbox, end ending, messages ...sent) (isAcked []bool) {
	broker := new(running.Recorder)
	if end == die {
		broker.FailWith(fixture.ErrBrokerDown)
	}

	invoices := fixture.NewPublisher(h.t, ib, "invoices", broker)
	defer func() { require.OK(h.t, errors.Join(invoices.Close(), ib.DB().Close())) }()

	for _, c := range messages {
		msg := c.message()

		err := fixture.Handle(ib, msg, func(ctx context.Context) error {
			effect, err := h.work(msg, end)
			if end == refuse {
				return errors.Join(h.db.WriteEffect(context.Background(), ib.DB(), "without the context"), err)
			}

			invoice := message.NewMessageWithContext(ctx, "invoice", []byte(c.marker()))

			return errors.Join(err, h.db.WriteEffectInTx(ctx, effect), invoices.Publish("invoices", invoice))
		})
		isAcked = append(isAcked, err == nil)
	}

	return isAcked
}

// runView delivers messages to a new process, and stops it once nothing is due. It returns the ids that were handled.
func (h *history) runView(end ending, messages ...sent) []string {
	var handled running.List[string]

	handler := inbox.RecordErrors(func(msg *message.Message) ([]*message.Message, error) {
		effect, err := h.work(msg, end)

		switch {
		case end == refuse:
			return nil, inbox.Reject(msg.Context(), err)
		case err != nil:
			return nil, err
		}

		handled.Add(strings.Fields(effect)[1])

		return nil, inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return h.db.WriteEffect(msg.Context(), tx, effect) })
	})

	orders, router := running.NewBroker(), running.NewRouter(h.t)
	stored, err := h.start(view).Subscriber(view, orders, inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Hour, time.Hour),
		inbox.WithStrictOrder(), inbox.WithOrderingKey(func(msg *message.Message) string { return msg.Metadata.Get("account") }))
	require.OK(h.t, err)

	router.AddConsumerHandler(view, source, stored, fixture.WithoutOutputs(handler))
	defer running.Run(h.t, router)()

	for _, c := range messages {
		orders.Deliver(h.t, c.message())
	}

	require.Eventually(h.t, "the view to be idle", func() bool {
		return h.isPaused || !slices.ContainsFunc(testdb.Unfinished(h.t, h.operator), func(e inbox.Entry) bool {
			isDue := !e.NextAttemptAt.IsZero() && time.Until(e.NextAttemptAt) < time.Minute

			return isDue || e.State == inbox.StateLeased && !h.abandoned[e.Key]
		})
	})

	return handled.All()
}

// runUpkeep runs the background work of a new process, after prepare, for one heartbeat and one pass of each duty.
func (h *history) runUpkeep(prepare func(ib *inbox.Inbox)) {
	var passes running.List[error]

	ib := h.start(billing, inbox.WithHooks(inbox.Hooks{Upkept: func(_ context.Context, _ string, err error) { passes.Add(err) }}))
	prepare(ib)

	defer fixture.StartUpkeep(h.t, ib)()

	require.Eventually(h.t, "the upkeep", func() bool {
		processes, err := ib.Processes(h.t.Context())
		require.OK(h.t, errors.Join(append(passes.All(), err)...))

		return len(passes.All()) == 3 && len(processes) > 0 && processes[0].State == inbox.ProcessAlive
	})
}

// command runs the command line, and returns what it has printed.
func (h *history) command(args ...string) (output string, succeeded bool) {
	dsn := h.db.DSN
	if h.db.Engine.Dialect == inbox.SQLite {
		dsn = "sqlite:" + dsn
	}

	var printed bytes.Buffer

	getenv := func(name string) string {
		return map[string]string{"INBOX_DSN": dsn, "INBOX_TABLE": h.db.Inbox()}[name]
	}
	code := cli.Run(h.t.Context(), args, getenv, new(bytes.Buffer), &printed, &printed)
	h.require(code <= 1, event{}, "inbox %s has failed: %s", args, &printed)

	return printed.String(), code == 0
}
