package cqrs_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// desk is a service that answers commands.
type desk struct {
	*cqrsRouter
	ib      *inbox.Inbox
	bus     *cqrs.CommandBus
	backend requestreply.Backend[requestreply.NoResult]
	sent    running.Recorder             // publishes the answers
	effects running.List[map[string]int] // what was committed when each answer was sent
}

// newDesk returns a service with one command handler, which is done when it has answered.
func newDesk(t *testing.T, ackErrors bool, place func(ctx context.Context, s *cqrsRouter, run int) error) *desk {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.Default())
	router := running.NewRouter(t)
	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
	answers := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { require.OK(t, answers.Close()) })

	d := &desk{cqrsRouter: &cqrsRouter{router, db, pubsub}, ib: db.New(t)}
	d.sent.Before = func(topic string, messages ...*message.Message) error {
		d.effects.Add(db.Effects(t))

		return answers.Publish(topic, messages...)
	}

	r := replies{&d.sent, func(err error) bool { return errors.Is(err, errBusiness) }}
	router.AddMiddleware(r.Send, d.ib.Middleware, r.Keep)

	var err error

	d.backend, err = requestreply.NewPubSubBackend(requestreply.PubSubBackendConfig{
		Publisher: r,
		SubscriberConstructor: func(requestreply.PubSubBackendSubscribeParams) (message.Subscriber, error) {
			return answers, nil
		},
		GeneratePublishTopic:   func(requestreply.PubSubBackendPublishParams) (string, error) { return "answers", nil },
		GenerateSubscribeTopic: func(requestreply.PubSubBackendSubscribeParams) (string, error) { return "answers", nil },
		AckCommandErrors:       ackErrors,
	}, requestreply.BackendPubsubJSONMarshaler[requestreply.NoResult]{})
	require.OK(t, err)

	d.bus, err = cqrs.NewCommandBusWithConfig(pubsub, cqrs.CommandBusConfig{
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return "shop", nil },
		OnSend: func(p cqrs.CommandBusOnSendParams) error {
			p.Message.Metadata.Set("event_id", "place "+p.Command.(*placeOrder).Order)

			return nil
		},
		Marshaler: marshaler,
	})
	require.OK(t, err)

	run := 0

	d.addCommandHandler(t, false, nil, requestreply.NewCommandHandler("place-order", d.backend,
		func(ctx context.Context, cmd *placeOrder) error {
			run++

			if err := d.db.WriteEffectInTx(ctx, "reserve "+cmd.Order); err != nil {
				return err
			}

			return place(ctx, d.cqrsRouter, run)
		}))
	running.Run(t, router)
	t.Cleanup(func() { require.OK(t, pubsub.Close()) })

	return d
}

// ask sends a command and returns the error in the answer.
func (d *desk) ask(t *testing.T, order string) error {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	reply, err := requestreply.SendWithReply(ctx, d.bus, d.backend, &placeOrder{order})
	require.OK(t, err)

	return reply.Error
}

// Report: https://github.com/ThreeDotsLabs/watermill/issues/397.
func TestRequestReply(t *testing.T) {
	t.Parallel()

	t.Run("an answer that is an error undoes what the handler has written, for good", func(t *testing.T) {
		t.Parallel()

		runs := 0
		d := newDesk(t, false, func(_ context.Context, _ *cqrsRouter, run int) error { runs = run; return errBusiness })

		for range 2 {
			require.ErrorNames(t, d.ask(t, "o1"), errBusiness.Error())
			fixture.RequireReplyStays(t, d.db, d.ib)
		}

		require.Equal(t, "runs", runs, 1)
		d.db.RequireOnce(t)
		d.requireRecorded(t, "place-order placeOrder place o1")
	})

	if servers.Included(t, "postgres") {
		t.Run("the caller is told of a success when it is committed, and not if the commit fails", func(t *testing.T) {
			t.Parallel()

			d := newDesk(t, false, func(ctx context.Context, s *cqrsRouter, run int) error {
				if run > 1 {
					return nil
				}

				return s.failCommit(ctx)
			})
			d.db.Exec(t, "CREATE TABLE "+d.db.Table("orders")+" (id text PRIMARY KEY, parent text REFERENCES "+d.db.Table("orders")+
				" DEFERRABLE INITIALLY DEFERRED)")

			require.OK(t, d.ask(t, "o1"))
			require.Equal(t, "effects when answers were sent", d.effects.All(), []map[string]int{{"reserve o1": 1}})
		})
	}

	t.Run("another error is no answer: the command is undone and tried again", func(t *testing.T) {
		t.Parallel()

		d := newDesk(t, false, func(_ context.Context, _ *cqrsRouter, run int) error {
			if run < 3 {
				return errors.New("the warehouse does not answer")
			}

			return nil
		})

		require.OK(t, d.ask(t, "o1"))
		require.Equal(t, "effects when answers were sent", d.effects.All(), []map[string]int{{"reserve o1": 1}})
	})

	t.Run("an answer that could not be sent is sent later, and again if the command comes again", func(t *testing.T) {
		t.Parallel()

		runs := 0
		d := newDesk(t, false, func(_ context.Context, _ *cqrsRouter, run int) error { runs = run; return nil })
		d.sent.FailNext(2, errors.New("the broker is away"))

		for range 2 {
			require.OK(t, d.ask(t, "o1"))
			fixture.RequireReplyStays(t, d.db, d.ib)
		}

		require.Equal(t, "runs", runs, 1)
		require.Equal(t, "answers", len(d.effects.All()), 2)
		d.db.RequireOnce(t, "reserve o1")
	})

	t.Run("AckCommandErrors, which would commit half of the work, is refused", func(t *testing.T) {
		t.Parallel()

		d := newDesk(t, true, func(_ context.Context, _ *cqrsRouter, run int) error {
			if run == 1 {
				return errBusiness
			}

			return nil
		})

		require.OK(t, d.ask(t, "o1"))
		d.db.RequireOnce(t, "reserve o1")
	})
}

// failCommit writes what a deferred constraint refuses.
func (s *cqrsRouter) failCommit(ctx context.Context) error {
	tx, _ := inbox.TxFromContext(ctx)
	_, err := tx.ExecContext(ctx, "INSERT INTO "+s.db.Table("orders")+" VALUES ('o1', 'missing')")

	return err
}
