package main

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
)

// TestEveryBrokerHandlesOnce runs the program on all brokers. It needs servers, whose addresses are in the variables
// INBOX_TEST_POSTGRES, INBOX_TEST_RABBITMQ, INBOX_TEST_NATS and INBOX_TEST_KAFKA: `make test_full` starts them and sets these.
func TestEveryBrokerHandlesOnce(t *testing.T) {
	t.Parallel()

	const events = 40

	dsn := ownDatabase(t)
	addresses := map[string]string{
		"gochannel": "",
		"sql":       dsn,
		"rabbitmq":  address(t, "INBOX_TEST_RABBITMQ"),
		"nats":      address(t, "INBOX_TEST_NATS"),
		"kafka":     address(t, "INBOX_TEST_KAFKA"),
	}

	for broker, addr := range addresses {
		t.Run(broker+" delivers every event twice and again in a second run, and charges once", func(t *testing.T) {
			t.Parallel()

			id := watermill.NewShortUUID()

			first := runProgram(t, dsn, broker, addr, id, events)
			first.requireOnce(t, 2*events, events, events)

			second := runProgram(t, dsn, broker, addr, id, events)
			second.requireOnce(t, 2*events, events, 0)
		})

		if !brokers[broker].prefetches {
			continue
		}

		t.Run(broker+" prefetched delivers every event twice, and charges once", func(t *testing.T) {
			t.Parallel()

			id := watermill.NewShortUUID()
			runProgram(t, dsn, broker, addr, id, events, "-prefetch").requireOnce(t, 2*events, events, events)
			runProgram(t, dsn, broker, addr, id, events).requireOnce(t, 2*events, events, 0) // and back
		})
	}

	t.Run("moving from broker to broker charges once", func(t *testing.T) {
		t.Parallel()

		id, charges := watermill.NewShortUUID(), events

		for _, broker := range slices.Sorted(maps.Keys(addresses)) {
			o := runProgram(t, dsn, broker, addresses[broker], id, events)
			o.requireOnce(t, 2*events, events, charges)

			charges = 0 // all are duplicates on the next broker
		}
	})

	for row, damage := range map[string]string{
		"doubled": `INSERT INTO brokers_example.charges SELECT * FROM brokers_example.charges WHERE order_id = 'order-00002' AND run = '%s'`,
		"missing": `DELETE FROM brokers_example.charges WHERE order_id = 'order-00002' AND run = '%s'`,
	} {
		t.Run(row+" charges are noticed", func(t *testing.T) {
			t.Parallel()

			id := watermill.NewShortUUID()
			runProgram(t, dsn, "gochannel", "", id, events).requireOnce(t, 2*events, events, events)
			execute(t, dsn, fmt.Sprintf(damage, id))

			o := runProgram(t, dsn, "gochannel", "", id, events)
			if o.code != 1 || o.row(t, row)[0] != 1 || !strings.Contains(o.stdout, "BROKEN") {
				t.Errorf("exit code %d, want 1\n%s", o.code, o.stdout)
			}
		})
	}
}

// line is how clients reach a server. While it is cut, it counts their attempts.
type line struct {
	mu       sync.Mutex
	cut      bool
	attempts int
	conns    []net.Conn
}

func (l *line) Dial(network, addr string) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.cut {
		l.attempts++

		return nil, errors.New("the line is cut")
	}

	conn, err := net.Dial(network, addr)
	if err == nil {
		l.conns = append(l.conns, conn)
	}

	return conn, err
}

// cutFor cuts the line until clients have made so many attempts.
func (l *line) cutFor(t *testing.T, attempts int) {
	t.Helper()

	l.mu.Lock()
	defer l.mu.Unlock()

	l.cut = true
	for _, conn := range l.conns {
		conn.Close()
	}

	for deadline := time.Now().Add(time.Minute); l.attempts < attempts; {
		if time.Now().After(deadline) {
			t.Fatalf("the clients have given up after %d attempts", l.attempts)
		}

		l.mu.Unlock()
		time.Sleep(time.Millisecond)
		l.mu.Lock()
	}

	l.cut = false
}

func TestMessagesOfNATSComeAgainHoweverLongItWasAway(t *testing.T) { //nolint:paralleltest // it changes how all clients connect
	var l line

	defer func(usual []nats.Option) { natsOptions = usual }(natsOptions)
	natsOptions = append(natsOptions, nats.SetCustomDialer(&l), nats.ReconnectWait(time.Millisecond), nats.ReconnectJitter(0, 0))

	topic := "orders-" + watermill.NewShortUUID()

	b, err := openNATS(t.Context(), address(t, "INBOX_TEST_NATS"), topic, false, watermill.NopLogger{})
	if err != nil {
		t.Fatal(err)
	}

	messages, err := b.subscriber.Subscribe(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}

	l.cutFor(t, 3*nats.DefaultMaxReconnect) // more than the publisher and the subscriber make by default

	deadline := time.Now().Add(time.Minute)
	for b.publisher.Publish(topic, message.NewMessage("e1", nil)) != nil {
		if time.Now().After(deadline) {
			t.Fatal("nothing can be published any more")
		}
	}

	select {
	case msg := <-messages:
		msg.Ack()
	case <-time.After(time.Minute):
		t.Fatal("nothing comes any more")
	}

	if err := b.Close(); err != nil {
		t.Error(err)
	}
}

func TestUnusableInput(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		args  string
		wants string
	}{
		"no broker":       {"", `-broker "": must be one of gochannel, kafka, nats, rabbitmq, sql`},
		"unknown broker":  {"-broker redis", `-broker "redis": must be one of gochannel`},
		"needless addr":   {"-broker gochannel -broker-addr localhost:1", "gochannel runs in this process"},
		"no prefetching":  {"-broker sql -prefetch", "-prefetch: not supported for sql"},
		"no events":       {"-broker gochannel -events 0", "-events 0: must be positive"},
		"bad run":         {"-broker gochannel -run a.b", `-run "a.b": must be`},
		"an argument":     {"-broker gochannel monday", `unexpected argument "monday"`},
		"unknown flag":    {"-brokers nats", "flag provided but not defined: -brokers"},
		"no such server":  {"-broker gochannel -db postgres://x@127.0.0.1:1/x?sslmode=disable", "-db: "},
		"unreadable -db":  {"-broker gochannel -db postgres://%zz", "-db: "},
		"no postgres sql": {"-broker sql -db postgres://x@127.0.0.1:1/x?sslmode=disable", "-db: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var stdout, stderr bytes.Buffer
			if code := run(t.Context(), strings.Fields(c.args), &stdout, &stderr); code != 2 {
				t.Errorf("exit code %d, want 2\n%s", code, stdout.String())
			}

			if !strings.Contains(stderr.String(), c.wants) {
				t.Errorf("error does not say %q:\n%s", c.wants, stderr.String())
			}
		})
	}
}

func TestUnreachableBrokerIsNamed(t *testing.T) {
	t.Parallel()

	dsn := ownDatabase(t)

	for broker, addr := range map[string]string{
		"rabbitmq": "amqp://guest:guest@127.0.0.1:1/",
		"nats":     "nats://127.0.0.1:1",
		"kafka":    "127.0.0.1:1",
		"sql":      "postgres://x@127.0.0.1:1/x?sslmode=disable",
	} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			o := runProgram(t, dsn, broker, addr, watermill.NewShortUUID(), 1)
			if o.code != 2 || !strings.Contains(o.stderr, fmt.Sprintf("brokers: %s at %q: ", broker, addr)) {
				t.Errorf("exit code %d, want 2\n%s", o.code, o.stderr)
			}
		})
	}
}

// outcome is what a user of the program sees.
type outcome struct {
	code           int
	stdout, stderr string
}

// output is what a program writes. Clients of brokers may still write to their log after they were closed.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()

	return o.text.String()
}

func runProgram(t *testing.T, dsn, broker, addr, id string, events int, more ...string) outcome {
	t.Helper()

	var stdout, stderr output
	code := run(t.Context(), append([]string{
		"-db", dsn, "-broker", broker, "-broker-addr", addr, "-run", id, "-events", strconv.Itoa(events),
	}, more...), &stdout, &stderr)

	return outcome{code, stdout.String(), stderr.String()}
}

// row returns the numbers in a row of the result.
func (o outcome) row(t *testing.T, name string) (numbers []int) {
	t.Helper()

	line := regexp.MustCompile(`(?m)^  ` + name + ` +(\d+)(?:  (\d+) this time)?`).FindStringSubmatch(o.stdout)
	if line == nil {
		t.Fatalf("no row %q:\n%s%s", name, o.stdout, o.stderr)
	}

	for _, s := range line[1:] {
		n, err := strconv.Atoi("0" + s)
		if err != nil {
			t.Fatal(err)
		}

		numbers = append(numbers, n)
	}

	return numbers
}

// requireOnce fails unless each event has exactly one charge. It expects at least so many deliveries, because brokers
// deliver at least once, and exactly so many charges: charges by all runs with this ID, and newCharges by this one.
func (o outcome) requireOnce(t *testing.T, deliveries, charges, newCharges int) {
	t.Helper()

	if o.code != 0 || o.row(t, "doubled")[0] != 0 || o.row(t, "missing")[0] != 0 {
		t.Fatalf("exit code %d, want 0\n%s%s", o.code, o.stdout, o.stderr)
	}

	if got := o.row(t, "deliveries"); got[1] < deliveries {
		t.Fatalf("%d deliveries this time, want at least %d\n%s", got[1], deliveries, o.stdout)
	}

	if got := o.row(t, "charges"); got[0] != charges || got[1] != newCharges {
		t.Fatalf("charges: %d, want %d and %d\n%s", got, charges, newCharges, o.stdout)
	}
}

// address returns a server's address. Without one, the test fails instead of being skipped, so that a broker that was
// not tested is noticed.
func address(t *testing.T, variable string) string {
	t.Helper()

	addr := os.Getenv(variable)
	if addr == "" {
		t.Fatalf("%s is not set: run `make test_full`, or set it to the address of a server that already runs", variable)
	}

	return addr
}

// ownDatabase creates a database, and drops it after the test.
func ownDatabase(t *testing.T) (dsn string) {
	t.Helper()

	shared := address(t, "INBOX_TEST_POSTGRES")
	name := "brokers_" + strings.ToLower(watermill.NewShortUUID())

	execute(t, shared, `CREATE DATABASE "`+name+`"`)
	t.Cleanup(func() { execute(t, shared, `DROP DATABASE "`+name+`" WITH (FORCE)`) })

	u, err := url.Parse(shared)
	if err != nil {
		t.Fatalf("INBOX_TEST_POSTGRES must be a URL: %v", err)
	}

	u.Path = "/" + name

	return u.String()
}

func execute(t *testing.T, dsn, query string) {
	t.Helper()

	db, err := sql.Open("postgres", dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	if _, err := db.ExecContext(context.Background(), query); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}
