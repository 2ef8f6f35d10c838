//go:build vitess

package vitess_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var serial atomic.Int64

var errDeclined = errors.New("card declined")

// shardedService has an inbox and a table of charges, both sharded by customer.
type shardedService struct {
	*testdb.DB

	ib             *inbox.Inbox
	keyspace       *keyspace
	keyType        string // as for --shard-key
	table, charges string
}

func customerOf(msg *message.Message) string { return msg.Metadata["customer"] }

var byCustomer = map[string]inbox.Option{
	"integer": inbox.WithShardKey(func(msg *message.Message) (int64, error) { return strconv.ParseInt(customerOf(msg), 10, 64) }),
	"text":    inbox.WithShardKey(func(msg *message.Message) (string, error) { return customerOf(msg), nil }),
}

// planService returns a service without VSchema and tables.
func planService(t testing.TB, k *keyspace, keyType string) *shardedService {
	t.Helper()

	n := serial.Add(1)

	return &shardedService{DB: k.open(t, ""), keyspace: k, keyType: keyType, table: fmt.Sprint("inbox", n), charges: fmt.Sprint("charges", n)}
}

func newService(t testing.TB, k *keyspace, keyType string, opts ...inbox.Option) *shardedService {
	t.Helper()

	s := planService(t, k, keyType)
	s.applyVSchema(t)
	s.createTables(t, opts...)

	return s
}

func (s *shardedService) applyVSchema(t testing.TB) {
	t.Helper()
	s.keyspace.extendVSchema(t, runProgram(t, "schema", "--dialect=mysql", "--table", s.table, "--shard-key", s.keyType, "--vschema"),
		`{"tables": {"`+s.charges+`": {"column_vindexes": [{"column": "customer", "name": "xxhash"}]}}}`)
	require.Eventually(t, "vtgate has the VSchema", func() bool {
		var ignored string

		return s.QueryRowContext(t.Context(), "SHOW VSCHEMA VINDEXES ON "+s.charges).Scan(&ignored, &ignored, &ignored, &ignored, &ignored) == nil
	})
}

func (s *shardedService) createTables(t testing.TB, opts ...inbox.Option) {
	t.Helper()

	// A doubled effect is a second row.
	create := fmt.Sprintf(`CREATE TABLE IF NOT EXISTS %s (id BIGINT PRIMARY KEY, customer %s NOT NULL, event VARBINARY(64) NOT NULL, KEY (customer))`,
		s.charges, map[string]string{"integer": "BIGINT", "text": "VARBINARY(64)"}[s.keyType])
	require.Eventually(t, "all shards serve", func() bool {
		_, err := s.ExecContext(t.Context(), create)

		return err == nil
	})

	s.ib = s.newInbox(t, s.DB, append([]inbox.Option{byCustomer[s.keyType]}, opts...)...)
	require.OK(t, s.ib.Migrate(t.Context()))
	require.OK(t, s.ib.Ready(t.Context()))
}

func (s *shardedService) newInbox(t testing.TB, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	ib, err := inbox.New(db.DB, inbox.MySQL, append([]inbox.Option{
		inbox.WithTable(s.table), inbox.WithLogger(running.Log(t)),
		fixture.Consumer("billing"), fixture.Source("orders"),
	}, opts...)...)
	require.OK(t, err)

	return ib
}

func order[K int | string](id string, customer K) *message.Message {
	msg := message.NewMessage(id, []byte("payload of "+id))
	msg.Metadata["customer"] = fmt.Sprint(customer)

	return msg
}

// orders returns n messages for up to 100 customers.
func orders(prefix string, n int) (messages []*message.Message) {
	for i := range n {
		messages = append(messages, order(fmt.Sprint(prefix, i), i%100))
	}

	return messages
}

func copies(messages []*message.Message) (copied []*message.Message) {
	for _, msg := range messages {
		copied = append(copied, msg.Copy())
	}

	return copied
}

// dbtx is a *sql.Tx or a *sql.DB.
type dbtx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// access is how a handler reaches its transaction. The inbox sees only the statements of Inbox.DB.
type access string

const (
	viaTx access = "TxFromContext"
	viaDB access = "Inbox.DB"
)

func (s *shardedService) target(via access, msg *message.Message) dbtx {
	if via == viaDB {
		return s.ib.DB()
	}

	tx, _ := inbox.TxFromContext(msg.Context())

	return tx
}

func (s *shardedService) insertCharge(ctx context.Context, tx dbtx, customer, event string) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO "+s.charges+" (id, customer, event) VALUES (?, ?, ?)", serial.Add(1), customer, event)

	return err
}

// accessOf spreads messages over both kinds of access.
func accessOf(msg *message.Message) access {
	return []access{viaTx, viaDB}[crc32.ChecksumIEEE([]byte(msg.UUID))%2]
}

// charge is a handler.
func (s *shardedService) charge(msg *message.Message) ([]*message.Message, error) {
	return s.chargeVia(accessOf(msg))(msg)
}

func (s *shardedService) chargeVia(via access) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		return nil, s.insertCharge(msg.Context(), s.target(via, msg), customerOf(msg), msg.UUID)
	}
}

// consume runs a handler with retries and dead letters.
func (s *shardedService) consume(t *testing.T, name string, h message.HandlerFunc, opts ...inbox.SubscriberOption) running.Broker {
	t.Helper()

	broker, router := running.NewBroker(), message.NewDefaultRouter(watermill.NopLogger{})
	opts = append([]inbox.SubscriberOption{inbox.WithBackoff(time.Millisecond, 100*time.Millisecond)}, opts...)
	_, err := s.ib.AddConsumerHandler(router, name, "orders", broker, fixture.WithoutOutputs(h), opts...)
	require.OK(t, err)
	running.Run(t, router)

	return broker
}

// deliver delivers messages, 16 at a time and again after failures, as a broker would. It returns the number of failures.
func deliver(t testing.TB, h message.HandlerFunc, messages ...*message.Message) int {
	t.Helper()

	var (
		next, failures atomic.Int64
		consumers      sync.WaitGroup
	)

	for range 16 {
		consumers.Go(func() {
			for i := next.Add(1); i <= int64(len(messages)); i = next.Add(1) {
				for tries := 1; ; tries++ {
					_, err := h(messages[i-1].Copy())
					if err == nil {
						break
					}

					if failures.Add(1); tries == 10 {
						t.Errorf("%s keeps failing: %v", messages[i-1].UUID, err)

						return
					}
				}
			}
		})
	}

	consumers.Wait()

	return int(failures.Load())
}

func (s *shardedService) count(t testing.TB, rows string) int {
	t.Helper()

	return s.Int(t, "SELECT COUNT(*) FROM "+rows)
}

// requireOnce fails unless n events have exactly one charge each.
func (s *shardedService) requireOnce(t testing.TB, n int) {
	t.Helper()
	require.Equal(t, "charges", s.count(t, s.charges), n)
	require.Equal(t, "doubled events", s.count(t, "(SELECT customer, event FROM "+s.charges+" GROUP BY customer, event HAVING COUNT(*) > 1) AS doubled"), 0)
}

// awaitIdle waits until only dead letters are stored.
func (s *shardedService) awaitIdle(t *testing.T) {
	t.Helper()
	require.EventuallyWithin(t, 3*require.Patience, "stored messages are finished", func() bool { return s.count(t, s.table+"_payloads WHERE dead_at IS NULL") == 0 })
}

// requireInOrder fails unless each customer's events with this prefix were charged in the order of their numbers.
func (s *shardedService) requireInOrder(t *testing.T, prefix string) {
	t.Helper()
	require.Equal(t, "pairs out of order", s.count(t, fmt.Sprintf(`%[1]s AS a JOIN %[1]s AS b ON a.customer = b.customer
		WHERE a.event LIKE '%[2]s%%' AND b.event LIKE '%[2]s%%' AND a.id < b.id
		AND CAST(SUBSTR(a.event, %[3]d) AS SIGNED) > CAST(SUBSTR(b.event, %[3]d) AS SIGNED)`, s.charges, prefix, len(prefix)+1)), 0)
}
