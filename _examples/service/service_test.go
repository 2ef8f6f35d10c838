package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// TestEveryOrderIsHandledOnce runs the service on each broker. `make test_full` starts the servers and sets their variables,
// including INBOX_TEST_POSTGRES.
func TestEveryOrderIsHandledOnce(t *testing.T) {
	t.Parallel()

	for _, variable := range []string{"INBOX_TEST_RABBITMQ", "INBOX_TEST_KAFKA", "INBOX_TEST_NATS"} {
		t.Run(variable, func(t *testing.T) {
			t.Parallel()
			requireOrdersHandledOnce(t, address(t, variable))
		})
	}
}

func requireOrdersHandledOnce(t *testing.T, brokerURL string) {
	t.Helper()

	const orders = 50

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()

	mails := &mailService{refusals: 1}
	mailServer := httptest.NewServer(mails)
	t.Cleanup(mailServer.Close)

	database := newDatabase(t)
	invoices := subscribeToInvoices(ctx, t, brokerURL)

	service := startService(t, config{database, brokerURL, mailServer.URL})
	service.await(ctx, t, "/ready", func(string) bool { return true })

	ids := publishTwice(t, brokerURL, orders)

	for _, consumer := range []string{"billing", "mailer"} {
		service.await(ctx, t, "/metrics", func(body string) bool {
			return metric(body, "inbox_subscriber_ready", consumer) == 1 &&
				metric(body, "inbox_processed_total", consumer) == orders &&
				metric(body, "inbox_duplicates_total", consumer) >= orders // more if the broker delivers something again
		})
	}

	requireOneInvoice(t, invoices, ids)

	db := openTestDatabase(t, database)
	awaitNoOutputs(ctx, t, db)
	service.stop(t)

	for query, want := range map[string]int{
		`SELECT count(*) FROM charges`:               orders,
		`SELECT count(*) FROM mails`:                 orders,
		`SELECT count(DISTINCT order_id) FROM mails`: orders,
		`SELECT count(*) FROM inbox_payloads`:        0, // neither unfinished events nor dead letters
	} {
		var n int
		if err := db.QueryRowContext(ctx, query).Scan(&n); err != nil || n != want {
			t.Errorf("%s: %d (%v), want %d", query, n, err, want)
		}
	}

	sent := mails.sent()
	if len(sent) != orders {
		t.Errorf("mails for %d orders, want %d", len(sent), orders)
	}

	for key, n := range sent {
		if n != 1 {
			t.Errorf("%d mails for event %s, want 1", n, key)
		}
	}
}

// publishTwice publishes each order twice, with the same id, as a relay does that dies before it marks what it has
// published. It returns the ids of the orders.
func publishTwice(t *testing.T, brokerURL string, orders int) map[string]bool {
	t.Helper()

	publisher, err := newPublisher(brokerURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = publisher.Close() }()

	ids := make(map[string]bool)

	for range orders {
		id := watermill.NewULID()
		ids[id] = true

		payload, err := json.Marshal(order{ID: id, Customer: "ann", Cents: 1999})
		if err != nil {
			t.Fatal(err)
		}

		for range 2 {
			if err := publisher.Publish("orders", message.NewMessage(id, payload)); err != nil {
				t.Fatal(err)
			}
		}
	}

	return ids
}

func subscribeToInvoices(ctx context.Context, t *testing.T, brokerURL string) <-chan *message.Message {
	t.Helper()

	subscriber, err := newSubscriber(brokerURL, "accounting")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = subscriber.Close() })

	invoices, err := subscriber.Subscribe(ctx, "invoices")
	if err != nil {
		t.Fatal(err)
	}

	return invoices
}

// requireOneInvoice receives the invoices. An invoice that comes again must have the same id.
func requireOneInvoice(t *testing.T, invoices <-chan *message.Message, ids map[string]bool) {
	t.Helper()

	first, missing := make(map[string]string), maps.Clone(ids) // by order

	for msg := range invoices {
		var i invoice
		if err := json.Unmarshal(msg.Payload, &i); err != nil {
			t.Error(err)
		}

		msg.Ack()

		switch known := first[i.OrderID]; {
		case !ids[i.OrderID]: // left by another test
		case known == "":
			first[i.OrderID] = msg.UUID
			delete(missing, i.OrderID)
		case known != msg.UUID:
			t.Errorf("order %s has the invoices %s and %s", i.OrderID, known, msg.UUID)
		}

		if len(missing) == 0 {
			return
		}
	}

	t.Errorf("%d orders do not have their invoice", len(missing))
}

// awaitNoOutputs waits until the inbox has deleted the published invoices, so that no duplicate can send them again.
func awaitNoOutputs(ctx context.Context, t *testing.T, db *sql.DB) {
	t.Helper()

	for tick := time.Tick(50 * time.Millisecond); ; <-tick {
		var n int
		if err := db.QueryRowContext(ctx, `SELECT count(*) FROM inbox_outputs`).Scan(&n); err != nil {
			t.Fatalf("waiting for the deletion of the invoices: %v", err)
		}

		if n == 0 {
			return
		}
	}
}

// runningService is the service of a test.
type runningService struct {
	url    string
	cancel context.CancelFunc
	ended  chan error
}

func startService(t *testing.T, cfg config) *runningService {
	t.Helper()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	s := &runningService{"http://" + listener.Addr().String(), cancel, make(chan error, 1)}

	go func() {
		s.ended <- run(ctx, cfg, listener)
		close(s.ended)
	}()

	t.Cleanup(func() {
		cancel()

		for range s.ended { // until it is closed
		}
	})

	return s
}

// stop does what SIGTERM does.
func (s *runningService) stop(t *testing.T) {
	t.Helper()
	s.cancel()

	if err := <-s.ended; err != nil {
		t.Errorf("the service has ended with %v", err)
	}
}

// metric returns a consumer's counter.
func metric(body, name, consumer string) (n int) {
	_, value, _ := strings.Cut(body, fmt.Sprintf(`%s{consumer=%q,inbox="inbox"} `, name, consumer))
	_, _ = fmt.Sscan(value, &n)

	return n
}

// await asks the service until it answers 200, with the body that is wanted.
func (s *runningService) await(ctx context.Context, t *testing.T, path string, wanted func(body string) bool) {
	t.Helper()

	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	var last string

	for {
		status, body, err := s.get(ctx, path)
		if err == nil {
			last = fmt.Sprintf("%d\n%s", status, body)
		}

		if err == nil && status == http.StatusOK && wanted(body) {
			return
		}

		select {
		case <-tick.C:
		case err := <-s.ended:
			t.Fatalf("the service has ended: %v", err)
		case <-ctx.Done():
			t.Fatalf("%s does not say what it should, but %s", path, last)
		}
	}
}

func (s *runningService) get(ctx context.Context, path string) (status int, body string, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+path, nil)
	if err != nil {
		return 0, "", err
	}

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()

	all, err := io.ReadAll(response.Body)

	return response.StatusCode, string(all), err
}

// mailService is a service that sends mails, and at first refuses each of them a few times.
type mailService struct {
	refusals int

	mu    sync.Mutex
	calls map[string]int // by idempotency key
}

func (s *mailService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.calls == nil {
		s.calls = make(map[string]int)
	}

	key := r.Header.Get("Idempotency-Key")
	s.calls[key]++

	if s.calls[key] <= s.refusals {
		http.Error(w, "try again later", http.StatusServiceUnavailable)
		return
	}

	fmt.Fprintf(w, "receipt of %s", key)
}

// sent returns how often each mail was accepted.
func (s *mailService) sent() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()

	sent := make(map[string]int)

	for key, n := range s.calls {
		if n > s.refusals {
			sent[key] = n - s.refusals
		}
	}

	return sent
}

// address returns a server's address. Without one, the test fails.
func address(t *testing.T, variable string) string {
	t.Helper()

	addr := os.Getenv(variable)
	if addr == "" {
		t.Fatalf("%s is not set: run `make test_full`, or set it to the address of a server that already runs", variable)
	}

	return addr
}

// newDatabase creates a database, and drops it after the test.
func newDatabase(t *testing.T) (dsn string) {
	t.Helper()

	shared := openTestDatabase(t, address(t, "INBOX_TEST_POSTGRES"))
	name := "service_" + strings.ToLower(watermill.NewULID())

	if _, err := shared.ExecContext(t.Context(), "CREATE DATABASE "+name); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if _, err := shared.ExecContext(context.Background(), "DROP DATABASE "+name+" WITH (FORCE)"); err != nil {
			t.Error(err)
		}
	})

	u, err := url.Parse(address(t, "INBOX_TEST_POSTGRES"))
	if err != nil {
		t.Fatal(err)
	}

	u.Path = "/" + name

	return u.String()
}

func openTestDatabase(t *testing.T, dsn string) *sql.DB {
	t.Helper()

	db, err := sql.Open("postgres", dsn)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { db.Close() })

	return db
}
