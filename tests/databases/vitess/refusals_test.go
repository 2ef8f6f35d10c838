//go:build vitess

package vitess_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestUnsafeSetupIsRefused(t *testing.T) {
	t.Parallel()

	s, option := newService(t, shop, "integer"), byCustomer["integer"]

	for advice, ib := range map[string]*inbox.Inbox{
		"use inbox.WithShardKey":  s.newInbox(t, s.DB),
		"transaction_mode=single": s.newInbox(t, shop.open(t, "&transaction_mode=multi"), option),
		"without a shard":         s.newInbox(t, testdb.Reopen(t, testdb.MySQL, cluster.DSN("shop:-80"), ""), option),
		"VSchema":                 s.newInbox(t, s.DB, option, inbox.WithTable("unlisted")),
	} {
		require.ErrorNames(t, ib.Ready(t.Context()), advice)
		require.ErrorNames(t, ib.Migrate(t.Context()), advice)

		_, err := ib.Middleware(s.charge)(order("e1", lowCustomer))
		require.ErrorNames(t, err, advice)

		subscriber, err := ib.Subscriber("billing", running.NewBroker())
		require.OK(t, err)
		_, err = subscriber.Subscribe(t.Context(), "orders")
		require.ErrorNames(t, err, advice)
	}

	s.requireOnce(t, 0)
}

func TestGatewayWithoutSystemSettingsIsRefused(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	dsn, err := cluster.AddGateway(t.Context(), shop.name, "--enable-system-settings=false")
	require.OK(t, err)

	ib := s.newInbox(t, testdb.Reopen(t, testdb.MySQL, dsn, shop.name), byCustomer["integer"])
	require.ErrorNames(t, ib.Ready(t.Context()), "--enable-system-settings")
}

func TestBatchingIsReported(t *testing.T) {
	t.Parallel()

	logger := fixture.NewLog()
	s := newService(t, shop, "integer", inbox.WithBatching(8), inbox.WithLogger(logger))
	require.Equal(t, "failures", deliver(t, s.ib.Middleware(s.charge), orders("e", 50)...), 0)
	s.requireOnce(t, 50)
	logger.RequireOneWarning(t, "batching-with-shards", "Remove WithBatching")
}

func TestChangingShardKeyIsReported(t *testing.T) {
	t.Parallel()

	logger := watermill.NewCaptureLogger()
	s := newService(t, shop, "integer", inbox.WithLogger(logger))
	problem := func() string {
		findings, err := s.ib.Check(t.Context())
		require.OK(t, err)

		if i := slices.IndexFunc(findings, func(f inbox.Finding) bool { return f.Name == "shard-key" }); i >= 0 {
			return findings[i].Problem
		}

		return ""
	}

	deliver(t, s.ib.Middleware(s.charge), append(orders("e", 50), order("moving", lowCustomer), order("moving", lowCustomer))...)
	require.Equal(t, "problem with stable keys", problem(), "")

	want := "1 of the latest events, such as " + inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "moving"}).String()

	deliver(t, s.ib.Middleware(s.charge), order("moving", highCustomer))
	require.ErrorNames(t, errors.New(problem()), want)

	stopped := make(chan error, 1)
	go func() { stopped <- s.ib.Run(t.Context()) }()

	t.Cleanup(func() { require.OK(t, <-stopped) })
	require.Eventually(t, "the upkeep logs the event", func() bool {
		return slices.ContainsFunc(logger.Captured()[watermill.ErrorLogLevel], func(m watermill.CapturedMessage) bool { return m.Err.Error() == want })
	})
}

func TestWriteToASecondShardLeavesNothing(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")

	for _, c := range []struct {
		customers []int
		ignores   bool
		want      string
	}{
		{[]int{lowCustomer, highCustomer}, false, "multi-db transaction"},
		{[]int{highCustomer}, true, "second shard"},
		{[]int{lowCustomer, highCustomer, lowCustomer}, true, "second shard"},
		{[]int{highCustomer, highCustomer}, true, "second shard"},
	} {
		for _, via := range []access{viaTx, viaDB} {
			_, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				for _, customer := range c.customers {
					if err := s.insertCharge(msg.Context(), s.target(via, msg), fmt.Sprint(customer), msg.UUID); err != nil && !c.ignores {
						return nil, err
					}
				}

				return nil, nil
			})(order("e1", lowCustomer))

			require.ErrorNames(t, err, c.want)
			s.requireOnce(t, 0)
			require.Equal(t, "claims", s.count(t, s.table), 0)
		}
	}
}

func TestReleasingALockAfterAWriteIsRefused(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	handle := func() error {
		_, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			var result int

			lockErr := s.ib.DB().QueryRowContext(msg.Context(), "SELECT GET_LOCK(?, 10)", s.table).Scan(&result)
			_, workErr := s.chargeVia(viaDB)(msg)
			_ = s.ib.DB().QueryRowContext(msg.Context(), "SELECT RELEASE_LOCK(?)", s.table).Scan(&result) // as if deferred

			return nil, errors.Join(lockErr, workErr)
		})(order("e1", highCustomer))

		return err
	}

	require.ErrorNames(t, handle(), "(early-unlock)")
	s.requireOnce(t, 0)

	// The refused attempt must not have left its lock behind.
	s.ib = s.newInbox(t, s.DB, byCustomer["integer"], inbox.WithoutWarnings("early-unlock"))
	require.Eventually(t, "the lock is free", func() bool { return s.Int(t, "SELECT IS_FREE_LOCK(?)", s.table) == 1 })
	require.OK(t, handle())
	s.requireOnce(t, 1)
}

func TestSessionInMultiModeCannotWriteToASecondShard(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	s.SetMaxOpenConns(1)

	for _, via := range []access{viaTx, viaDB} {
		s.Exec(t, "SET transaction_mode = 'multi'") // as a batch job on the same pool may

		_, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, s.insertCharge(msg.Context(), s.target(via, msg), fmt.Sprint(highCustomer), msg.UUID)
		})(order("e1", lowCustomer))

		require.ErrorNames(t, err, "multi") // the inbox may also notice the mode and refuse it
		s.requireOnce(t, 0)
	}
}

func TestMessageWithoutAShardKey(t *testing.T) {
	t.Parallel()

	var fixed atomic.Bool

	s := newService(t, shop, "integer", inbox.WithShardKey(func(msg *message.Message) (int64, error) {
		if !fixed.Load() {
			return 0, inbox.ErrSkip
		}

		return strconv.ParseInt(customerOf(msg), 10, 64)
	}))
	messages := []*message.Message{order("low", lowCustomer), order("high", highCustomer)}

	_, err := s.ib.Middleware(s.charge)(messages[0].Copy())
	require.ErrorNames(t, err, "no shard key")

	broker := s.consume(t, "billing", s.charge)
	broker.Deliver(t, append(copies(messages), copies(messages)...)...)

	for _, isFixed := range []bool{false, true} {
		dead := testdb.Dead(t, s.ib)
		require.Equal(t, "dead letters", len(dead), 4)
		require.ErrorNames(t, errors.New(dead[0].LastError), "no shard key")
		s.requireOnce(t, 0)

		fixed.Store(isFixed)
		_, err := s.ib.Requeue(t.Context(), keysOf(dead)...)
		require.OK(t, err)
		s.awaitIdle(t)
	}

	require.Eventually(t, "both events are charged", func() bool { return s.count(t, s.charges) >= 2 })
	broker.Deliver(t, messages...)
	s.awaitIdle(t)
	s.requireOnce(t, 2)

	links := s.table + "_steps WHERE step LIKE '%same event as%'"
	require.Equal(t, "links between generated and real keys", s.count(t, links), 8)

	erased, err := s.ib.Erase(t.Context(), inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "low"}),
		inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "high"}))
	require.OK(t, err)
	require.Equal(t, "erased", erased, 2)
	require.Equal(t, "links after the erasure", s.count(t, links), 0)
}

func TestOrderingKeyAcrossShardKeysIsRefused(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	s.consume(t, "billing", s.charge, inbox.WithOrderingKey(func(*message.Message) string { return "49/cart" })).
		Deliver(t, order("own", 49), order("foreign", 4))
	s.awaitIdle(t)
	s.requireOnce(t, 1)
	require.ErrorNames(t, errors.New(testdb.Dead(t, s.ib)[0].LastError), "ordering key must be the shard key")
}

func TestErrorsDoNotQuoteTheInboxsArguments(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	s.Exec(t, "ALTER TABLE "+s.table+"_outputs MODIFY messages VARBINARY(1)")

	_, err := s.ib.Middleware(func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage("paid", []byte("card number"))}, nil
	})(order("e1", lowCustomer))
	require.ErrorNames(t, err, "too long")
	require.Equal(t, "the error has the payload", strings.Contains(err.Error(), "card number"), false)
}
