package adoption_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/watermill/adoption/shop/broker"
)

// tables make a handler fail after its repository has committed: at every seventh receipt, and always for "invalid".
const tables = `
CREATE SEQUENCE attempts;
CREATE TABLE entries (reference text, cents int);
CREATE TABLE balance AS SELECT 0 AS cents;
CREATE TABLE receipts (reference text CHECK (reference <> 'invalid' AND nextval('attempts') % 7 <> 0))`

func TestShop_with_the_diff_loses_and_doubles_nothing(t *testing.T) {
	t.Parallel()

	program := build(t)

	for _, kind := range []string{"rabbitmq", "kafka", "nats"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()

			s := newShop(t, program, kind)
			s.runScenario(t)
			require.Eventually(t, "no stored messages", func() bool { return s.count(t, "inbox_payloads") == 0 })

			require.Equal(t, "receipts", s.count(t, "receipts"), len(s.payments))
			require.Equal(t, "entries, with the correction", s.count(t, "entries"), len(s.payments)+1)

			balance := correction
			for _, cents := range s.payments {
				balance += cents
			}

			require.Equal(t, "balance", s.db.Int(t, "SELECT cents FROM balance"), balance)
		})
	}
}

func TestShop_without_the_diff_doubles_writes(t *testing.T) {
	t.Parallel()

	s := newShop(t, build(t, revertDiff(t)), "rabbitmq")
	s.runScenario(t)

	if n := s.count(t, "entries"); n < 2*len(s.payments) {
		t.Errorf("%d entries for %d payments: the scenario should double them", n, len(s.payments))
	}
}

func build(t *testing.T, flags ...string) (program string) {
	t.Helper()

	program = filepath.Join(t.TempDir(), "shop")
	runGo(t, append(append([]string{"build", "-ldflags=-s -w", "-o", program}, flags...), "./shop")...)

	return program
}

type shop struct {
	program   string
	db        *testdb.DB
	broker    broker.Broker
	publisher message.Publisher
	payments  map[string]int // the expected change of the balance, by reference
}

func newShop(t *testing.T, program, kind string) *shop {
	t.Helper()

	name := "shop_" + strings.ToLower(watermill.NewULID())
	server := testdb.Open(t, testdb.PQ)
	server.Exec(t, "CREATE DATABASE "+name)
	t.Cleanup(func() {
		_, err := server.ExecContext(context.WithoutCancel(t.Context()), "DROP DATABASE "+name+" WITH (FORCE)")
		require.OK(t, err)
	})

	dsn, err := url.Parse(server.DSN)
	require.OK(t, err)

	dsn.Path = "/" + name

	address, err := servers.FromEnv(kind)
	require.OK(t, err)

	s := &shop{
		program: program, db: testdb.Reopen(t, testdb.PQ, dsn.String(), "public"),
		broker: broker.Broker{Kind: kind, Address: address, Prefix: name}, payments: make(map[string]int),
	}
	s.db.Exec(t, tables)

	s.publisher, err = s.broker.Publisher()
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, s.publisher.Close()) })

	return s
}

const correction = 7

// runScenario kills the shop between the two writes of a handler, and later publishes every event again.
func (s *shop) runScenario(t *testing.T) {
	t.Helper()

	poison, err := s.broker.Subscriber("poison")
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, poison.Close()) })

	poisoned := running.Collect(t, poison, s.broker.Topic("poison"))
	_, kill := s.start(t)

	s.publishPayments(t, 0, 15)
	s.awaitReceipts(t)

	lock, err := s.db.BeginTx(t.Context(), nil)
	require.OK(t, err)

	_, err = lock.ExecContext(t.Context(), "LOCK receipts")
	require.OK(t, err)

	s.publishPayments(t, 15, 30)
	require.Eventually(t, "both handlers are blocked", func() bool {
		return s.count(t, "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") >= 2
	})
	kill()
	require.OK(t, lock.Rollback())

	address, _ := s.start(t)
	s.awaitReceipts(t) // through the broker's redelivery alone

	s.publish(t, "orders", "invalid", 1000)
	s.publishPayments(t, 0, 31) // topics are ordered, so the last, new payments follow all duplicates
	postCorrection(t, address)
	s.awaitReceipts(t)
	require.Eventually(t, "a poisoned message", func() bool { return len(poisoned()) > 0 })
	require.Equal(t, "poisoned message", poisoned()[0].UUID, "invalid")
}

func (s *shop) start(t *testing.T) (address string, kill func()) {
	t.Helper()

	cmd := exec.CommandContext(t.Context(), s.program)
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), "GORACE=halt_on_error=1", "DATABASE_URL="+s.db.DSN,
		"BROKER="+s.broker.Kind, "BROKER_ADDRESS="+s.broker.Address, "TOPIC_PREFIX="+s.broker.Prefix)

	stdout, err := cmd.StdoutPipe()
	require.OK(t, err)
	require.OK(t, servers.StartTied(cmd, syscall.SIGKILL))

	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		require.Equal(t, "the shop's end", cmd.ProcessState.String(), "signal: killed")
	})
	t.Cleanup(kill)

	address, err = bufio.NewReader(stdout).ReadString('\n')
	require.OK(t, err)

	return strings.TrimSpace(address), kill
}

func (s *shop) publishPayments(t *testing.T, from, to int) {
	t.Helper()

	for i := from; i < to; i++ {
		order, refund := fmt.Sprint("order-", i), fmt.Sprint("refund-", i)
		s.payments[order], s.payments[refund] = 100, -30
		s.publish(t, "orders", order, 100)
		s.publish(t, "refunds", refund, 30)
	}
}

func (s *shop) publish(t *testing.T, topic, reference string, cents int) {
	t.Helper()

	msg := message.NewMessage(reference, []byte(paymentJSON(reference, cents)))
	msg.Metadata.Set("name", "payment")
	require.OK(t, s.publisher.Publish(s.broker.Topic(topic), msg))
}

func paymentJSON(reference string, cents int) string {
	return fmt.Sprintf(`{"Reference": %q, "Cents": %d}`, reference, cents)
}

func postCorrection(t *testing.T, address string) {
	t.Helper()

	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address, strings.NewReader(paymentJSON("correction", correction)))
	require.OK(t, err)

	response, err := http.DefaultClient.Do(request)
	require.OK(t, err)
	require.OK(t, response.Body.Close())
	require.Equal(t, "status", response.StatusCode, http.StatusOK)
}

func (s *shop) awaitReceipts(t *testing.T) {
	t.Helper()
	require.Eventually(t, "a receipt for each payment", func() bool {
		return s.db.Int(t, "SELECT count(DISTINCT reference) FROM receipts") == len(s.payments)
	})
}

func (s *shop) count(t *testing.T, from string) int {
	t.Helper()

	return s.db.Int(t, "SELECT count(*) FROM "+from)
}
