package remedies_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRecoveryAfterWarnings(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "former-name-in-use",
		sections: []string{"docs/warnings.md#former-name-in-use"},
		run:      renameTheHandlerWithTheOldName,
		problem:  "4 effects, 1 repeated, 0 poisoned",
		want:     "4 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "timeout-outside",
		sections: []string{"docs/warnings.md#timeout-outside", "docs/warnings.md#warnings"},
		run:      republishAfterMovingTimeout,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "shared-output-ids",
		sections: []string{"docs/warnings.md#id-collision"},
		run:      republishSkippedOutput,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "write-in-once",
		sections: []string{"docs/warnings.md#write-in-once"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      restoreWriteLostInOnce,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}})
}

func (s *shop) awaitWarning(name string) {
	s.t.Helper()
	require.Eventually(s.t, "the log has "+name, func() bool { return slices.Contains(s.warnings(), name) })
}

// startPartsOfBilling runs a handler for each name. The first handler writes invoices, and the second parcels.
func (s *shop) startPartsOfBilling(names ...string) (sources []running.Broker, stop func()) {
	s.open(formerly("billing"))

	for i, effect := range []string{"invoice", "parcel"} {
		sources = append(sources, running.NewBroker())
		s.router.AddConsumerHandler(names[i], "orders", sources[i], func(msg *message.Message) error {
			return s.write(msg.Context(), effect+string(msg.Payload))
		})
	}

	return sources, s.run()
}

func renameTheHandlerWithTheOldName(t *testing.T, s *shop) string {
	invoiced := newOrder(0)
	shipped := newOrder(1)

	old := newShop(t, s.db, false)
	sources, stop := old.startPartsOfBilling("billing", "shipping")
	sources[0].Deliver(t, invoiced.Copy())
	sources[1].Deliver(t, invoiced.Copy(), shipped.Copy())
	sources[0].Deliver(t, shipped.Copy())
	old.awaitWarning("former-name-in-use")
	stop()
	require.Equal(t, "effects before the fix", s.db.Effects(t), map[string]int{"invoice0": 1, "parcel1": 1})

	other := "dispatch"
	if s.follows {
		other = "shipping"
	}

	later := newOrder(2)
	sources, _ = s.startPartsOfBilling("invoicing", other)
	sources[0].Deliver(t, invoiced.Copy(), later.Copy())
	sources[1].Deliver(t, shipped.Copy(), later.Copy())

	return s.summary()
}

func republishAfterMovingTimeout(t *testing.T, s *shop) string {
	old := s.openCareless()
	old.middlewares = []message.HandlerMiddleware{old.poisonQueue, middleware.Timeout(time.Second), old.ib.Middleware}
	stop := old.start(old.charge)

	plugIn := old.outage.unplug()
	old.deliver(newOrder(0))
	plugIn()
	old.awaitWarning("timeout-outside")
	stop()
	require.Equal(t, "the result before the fix", old.summary(), "0 effects, 0 repeated, 1 poisoned")

	s.open()
	s.start(s.charge)

	if s.follows {
		s.deliver(old.broker.On("poison")...)
	}

	return s.summary()
}

func republishSkippedOutput(t *testing.T, s *shop) string {
	split := func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{
			message.NewMessage(msg.UUID, []byte("0")),
			message.NewMessage(msg.UUID, []byte("1")),
		}, nil
	}

	producer := s.openCareless()
	producer.router.AddHandler("checkout", "carts", producer.source, "orders", producer.broker, split)
	stop := producer.run()
	producer.deliver(newOrder(0))
	producer.awaitWarning("shared-output-ids")
	stop()

	outputs := producer.broker.On("orders")
	require.Equal(t, "outputs", len(outputs), 2)

	s.expected = []string{"id-collision"}
	s.open()
	s.start(s.charge)
	s.deliver(outputs[0])
	s.deliver(outputs[1])

	skipped := outputs[1].Copy()
	if s.follows {
		skipped.UUID = watermill.NewUUID()
	}

	s.deliver(skipped)

	return s.summary()
}

func restoreWriteLostInOnce(t *testing.T, s *shop) string {
	lost := newOrder(0)

	record := s.db.Table("record")
	s.db.Exec(t, "CREATE FUNCTION "+record+"(text) RETURNS void LANGUAGE sql AS $$"+s.db.InsertEffect()+"$$")

	old := s.openCareless()
	stop := old.start(func(msg *message.Message) error {
		_, err := inbox.Once(msg.Context(), "pay", func(ctx context.Context) ([]byte, error) {
			_, err := old.repo.ExecContext(ctx, "SELECT "+record+"($1)", string(msg.Payload))

			return msg.Payload, err
		})

		return err
	})
	old.deliver(lost)
	old.awaitWarning("write-in-once")
	stop()

	s.open()
	s.start(func(msg *message.Message) error {
		receipt, err := inbox.Once(msg.Context(), "pay", func(context.Context) ([]byte, error) {
			return msg.Payload, nil
		})
		if err != nil {
			return err
		}

		return s.write(msg.Context(), string(receipt))
	})

	if s.follows {
		require.OK(t, s.db.WriteEffect(t.Context(), s.db.DB, string(lost.Payload)))
	}

	s.deliver(lost, newOrder(1)) // a redelivery neither restores nor repeats the write

	return s.summary()
}
