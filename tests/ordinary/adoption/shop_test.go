package adoption_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/ordinary/adoption/broker"
)

// tables refuse an entry without an amount. They also refuse a payment's first two audit rows if a sequence has its name.
const tables = `
CREATE TABLE balances (account text PRIMARY KEY, cents int);
CREATE TABLE entries (position serial, account text, reference text, cents int CHECK (cents <> 0));
CREATE TABLE receipts (position serial, account text, reference text, cents int);
CREATE TABLE audit (position serial, account text, reference text CHECK (nextval(to_regclass(quote_ident(reference))) > 2), cents int)`

type payment struct {
	Account   string
	Reference string
	Cents     int
}

// shop is the program in testdata/shop with a database and topics of its own, and with the receivers of its messages.
type shop struct {
	program   string
	db        *testdb.DB
	broker    broker.Broker
	publisher message.Publisher
	expected  map[string]bool // the references of the valid payments

	address string // of the running process
	lines   chan string
	kill    func()

	received running.List[received]
}

// received is a message of the shop, and what its receiver could read.
type received struct {
	topic, uuid string
	payment     payment
	description string
}

func newShop(t *testing.T, program, kind string) *shop {
	t.Helper()

	name := "shop_" + strings.ToLower(watermill.NewULID())
	s := &shop{
		program: program, expected: make(map[string]bool),
		broker: broker.Broker{Kind: kind, Address: servers.Addr(t, kind), Prefix: name, AckWait: time.Minute},
	}

	s.db = newDatabase(t, name)
	s.db.Exec(t, tables)

	var err error

	s.publisher, err = s.broker.Publisher()
	running.CloseLater(t, s.publisher, err)

	s.receive(t, "booked")
	s.receive(t, "poison")

	return s
}

// newDatabase returns a whole database, because the shop names its tables and the inbox's without a schema.
func newDatabase(t *testing.T, name string) *testdb.DB {
	t.Helper()

	server := testdb.Open(t, testdb.PQ)
	server.Exec(t, "CREATE DATABASE "+name)
	t.Cleanup(func() {
		_, err := server.ExecContext(context.WithoutCancel(t.Context()), "DROP DATABASE "+name+" WITH (FORCE)")
		require.OK(t, err)
	})

	dsn, err := url.Parse(server.DSN)
	require.OK(t, err)

	dsn.Path = "/" + name

	return testdb.Reopen(t, testdb.PQ, dsn.String(), "public")
}

// receive records the messages of a topic. For each message, it looks for the entry that the message announces.
func (s *shop) receive(t *testing.T, topic string) {
	t.Helper()

	subscriber, err := s.broker.Subscriber(topic)
	require.OK(t, err)

	router := message.NewDefaultRouter(nil)
	router.AddConsumerHandler(topic, s.broker.Topic(topic), subscriber, func(msg *message.Message) error {
		r, found := received{topic: topic, uuid: msg.UUID}, false

		err := json.Unmarshal(msg.Payload, &r.payment)
		err = errors.Join(err, s.db.QueryRow("SELECT count(*) > 0 FROM entries WHERE reference = $1", r.payment.Reference).Scan(&found))
		r.description = fmt.Sprint(msg.Metadata["name"], string(msg.Payload), msg.Metadata[middleware.ReasonForPoisonedKey], found, err)

		s.received.Add(r)

		return nil
	})
	running.Run(t, router)
}

var skipNotices = regexp.MustCompile(`.*warning=skipped-duplicates\n`)

func (s *shop) start(t *testing.T) {
	t.Helper()

	settings, err := json.Marshal(s.broker)
	require.OK(t, err)

	var log running.Output

	cmd := exec.CommandContext(t.Context(), s.program)
	cmd.Stderr = &log
	cmd.Env = append(os.Environ(), "GORACE=halt_on_error=1", "DATABASE_URL="+s.db.DSN, "BROKER="+string(settings))

	stdout, err := cmd.StdoutPipe()
	require.OK(t, err)
	require.OK(t, servers.StartTied(cmd, syscall.SIGKILL))

	s.kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		require.Equal(t, "the shop's log", skipNotices.ReplaceAllString(log.End(), ""), "")
		require.Equal(t, "the shop's end", cmd.ProcessState.String(), "signal: killed")
	})
	t.Cleanup(s.kill)

	lines := make(chan string, 100)

	go func() {
		defer close(lines)

		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()

	s.lines, s.address = lines, require.Await(t, "the shop's address", lines)
}

func (s *shop) awaitLine(t *testing.T, want string) {
	t.Helper()
	require.Equal(t, "the shop's output", require.Await(t, want, s.lines), want)
}

func (s *shop) failTwice(t *testing.T, references ...string) {
	t.Helper()

	for _, reference := range references {
		s.db.Exec(t, fmt.Sprintf("CREATE SEQUENCE %q", reference))
	}
}

func (s *shop) lockAudit(t *testing.T) (unlock func()) {
	t.Helper()

	lock := s.db.Hold(t, "LOCK audit")

	return func() { require.OK(t, lock.Rollback()) }
}

func (s *shop) awaitBlockedHandler(t *testing.T) {
	t.Helper()
	require.Eventually(t, "a blocked handler", func() bool {
		return s.db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'") > 0
	})
}

func (s *shop) publish(t *testing.T, topic string, p payment) {
	t.Helper()

	payload, err := json.Marshal(p)
	require.OK(t, err)

	msg := message.NewMessage(p.Reference, payload)
	msg.Metadata.Set("name", "payment")
	require.OK(t, s.publisher.Publish(topic, msg))
}

func (s *shop) postCorrection(t *testing.T, p payment) {
	t.Helper()

	s.expected[p.Reference] = true

	payload, err := json.Marshal(p)
	require.OK(t, err)

	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.address, bytes.NewReader(payload))
	require.OK(t, err)

	response, err := http.DefaultClient.Do(request)
	require.OK(t, err)
	require.OK(t, response.Body.Close())
	require.Equal(t, "status", response.StatusCode, http.StatusOK)
}

// awaitPayments waits until each valid payment has had all of its effects.
func (s *shop) awaitPayments(t *testing.T) {
	t.Helper()

	for _, table := range []string{"audit", "receipts"} {
		require.Eventually(t, "each payment in "+table, func() bool {
			return s.db.Int(t, "SELECT count(DISTINCT reference) FROM "+table) == len(s.expected)
		})
	}

	for reference := range s.expected {
		s.awaitMessage(t, reference)
	}
}

func (s *shop) awaitMessage(t *testing.T, reference string) {
	t.Helper()
	require.Eventually(t, "a message about "+reference, func() bool {
		return slices.ContainsFunc(s.received.All(), func(r received) bool { return r.payment.Reference == reference })
	})
}

func (s *shop) outcome(t *testing.T) outcome {
	t.Helper()

	o := outcome{Effects: make(map[string][]string)}
	seen := make(map[string]bool)

	for _, r := range s.received.All() {
		if name := r.topic + " of " + r.payment.Account; seen[r.uuid] {
			o.Repeated++
		} else {
			o.Effects[name], seen[r.uuid] = append(o.Effects[name], r.description), true
		}
	}

	for _, table := range []string{"entries", "audit", "receipts"} {
		for _, row := range s.db.Rows(t, "SELECT account, reference || ' ' || cents FROM "+table+" ORDER BY position") {
			name := table + " of " + row[0]
			o.Effects[name] = append(o.Effects[name], row[1])
		}
	}

	o.Balances = s.db.Lines(t, "SELECT account, cents FROM balances ORDER BY account")

	return o
}
