package outages_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// deliverOnce passes a new message through the middleware, and reports whether it would be acked.
func deliverOnce(ctx context.Context, h message.HandlerFunc, id string) bool {
	msg := message.NewMessage(id, nil)
	msg.Metadata.Set("event_source", "orders")
	msg.SetContext(ctx)

	_, err := h(msg)

	return err == nil
}

var asBilling = inbox.WithConsumer(func(*message.Message) string { return "billing" })

func writeEffect(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		return nil, execInTx(msg, db.Bind("INSERT INTO "+db.Table("effects")+" (event) VALUES ($1)"), msg.UUID)
	}
}

func execInTx(msg *message.Message, statement string, args ...any) error {
	tx, _ := inbox.TxFromContext(msg.Context())
	_, err := tx.ExecContext(msg.Context(), statement, args...)

	return err
}

// replicatedConsumer receives events until they are acked, as from a broker.
type replicatedConsumer struct {
	name  string
	db    *testdb.DB
	acked atomic.Int64
	send  func(id string) // returns after the ack
}

func TestNothingIsAckedBeforeTheSynchronousStandbyHasIt(t *testing.T) {
	t.Parallel()

	primary := servers.NewPostgres(t.TempDir(), servers.Synchronous()...)
	t.Cleanup(func() { require.OK(t, primary.Kill()) })
	require.OK(t, primary.Start(t.Context()))

	standby, err := primary.StartStandby(t.Context(), t.TempDir())
	t.Cleanup(func() { require.OK(t, standby.Kill()) })
	require.OK(t, err)

	var (
		admin     = testdb.Reopen(t, testdb.PQ, primary.Addr(), "public")
		consumers []*replicatedConsumer
		sending   sync.WaitGroup
	)

	admin.SetMaxIdleConns(0)

	// Each mode has two processes. The second process only receives duplicates, and knows nothing of the first's commits.
	for _, driver := range drivers {
		for _, mode := range []string{"timeout", "cancelled", "batched", "stored"} {
			schema := driver.Name + "_" + mode
			admin.Exec(t, "CREATE SCHEMA "+schema)
			testdb.Reopen(t, driver, primary.Addr(), schema).EffectsTable(t)

			for process := range 2 {
				c := &replicatedConsumer{name: fmt.Sprint(schema, process)}
				c.db = testdb.Reopen(t, driver, primary.Addr()+"&application_name="+c.name, schema)
				c.start(t, mode)
				consumers = append(consumers, c)
			}
		}
	}

	t.Cleanup(func() { _ = primary.Kill() }) // before the pools close, which would wait for stuck commits after a failure
	require.OK(t, standby.Stop(t.Context()))

	const stuck = " FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = $1"

	sendUntilStuck := func(c *replicatedConsumer) {
		sending.Go(func() {
			c.send("e1")
			c.acked.Add(1)
		})
		require.Eventually(t, c.name+" waits for the standby", func() bool {
			return c.acked.Load() > 0 || admin.Int(t, "SELECT count(*)"+stuck, c.name) > 0
		})
	}

	for pair := range slices.Chunk(consumers, 2) {
		sendUntilStuck(pair[0])
	}

	for pair := range slices.Chunk(consumers, 2) {
		c := pair[0]
		require.Eventually(t, c.name+" has a commit that is only local", func() bool {
			if admin.Int(t, "SELECT count(*) FROM "+c.db.Table("inbox")) > 0 {
				return true
			}

			if strings.Contains(c.name, "cancelled") { // by an operator; the other commits end with their timeouts
				admin.Exec(t, "SELECT pg_cancel_backend(pid)"+stuck+" AND query_start < now() - interval '2 s'", c.name)
			}

			return false
		})
		sendUntilStuck(pair[1])
	}

	for _, c := range consumers {
		if c.acked.Load() > 0 {
			t.Errorf("%s has acked an event that the standby does not have", c.name)
		}
	}

	require.OK(t, primary.FailOver(t.Context(), standby))

	for _, c := range consumers {
		require.Eventually(t, c.name+" has acked and handled the event", func() bool {
			return c.acked.Load() == 1 && admin.Int(t, "SELECT count(*) FROM "+c.db.Table("effects")) == 1 &&
				admin.Int(t, "SELECT count(*) FROM "+c.db.Table("inbox_payloads")) == 0
		})
	}

	sending.Wait()
}

func (c *replicatedConsumer) start(t *testing.T, mode string) {
	t.Helper()

	timeout := inbox.WithTxTimeout(3 * time.Second)
	opts := map[string][]inbox.Option{"timeout": {timeout}, "batched": {timeout, inbox.WithBatching(8)}}[mode]
	s := &service{db: c.db, log: &log{}, topic: "orders"}
	s.inbox = c.db.New(t, append(opts, asBilling, inbox.WithLogger(s.log))...)

	if mode == "stored" {
		broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
		sub, err := s.inbox.Subscriber("billing", broker)
		require.OK(t, err)
		s.run(t, "billing", sub)

		c.send = func(id string) { _ = broker.Publish(s.topic, message.NewMessage(id, nil)) }

		return
	}

	handle := s.inbox.Middleware(writeEffect(c.db))
	c.send = func(id string) {
		for t.Context().Err() == nil {
			if deliverOnce(t.Context(), handle, id) {
				return
			}
		}
	}
}
