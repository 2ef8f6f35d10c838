package alerts_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

// traffic describes the events that arrive while a provider is down.
type traffic struct {
	every         time.Duration
	batch         int
	tenthSucceeds bool
}

// backlog is a broker that keeps its messages while the inbox takes none.
type backlog chan *message.Message

func (b backlog) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	context.AfterFunc(ctx, func() { close(b) })

	return b, nil
}

func (backlog) Close() error { return nil }

// outageMinutes covers the alert's threshold of ten minutes, its five minutes of waiting, and a scrape.
const outageMinutes = 16

func TestAnOutageBehindRetryAfterRaisesAnAlarm(t *testing.T) {
	t.Parallel()

	for name, events := range map[string]traffic{
		"an event every 10 s":         {every: 10 * time.Second, batch: 1},
		"an event every 3 minutes":    {every: 3 * time.Minute, batch: 1},
		"one batch of 100":            {every: time.Hour, batch: 100},
		"nine of ten events affected": {every: 10 * time.Second, batch: 1, tenthSucceeds: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var ages []string

			synctest.Test(t, func(t *testing.T) { ages = runOutage(t, events) })

			storage := promqltest.LoadedStorage(t, "load 1m\n"+`inbox_oldest_unprocessed_seconds{consumer="billing"} `+strings.Join(ages, " "))
			query := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery), storage)
			alert := newAlert(t, alertRules(t)["InboxEventsUnprocessed"])

			for minute := range ages {
				_, err := alert.Eval(t.Context(), 0, time.Unix(int64(minute)*60, 0), query, nil, 0)
				requireOK(t, err)
			}

			if firing(t, alert) == "" {
				t.Errorf("no alert fires for the ages %s", ages)
			}
		})
	}
}

// runOutage checks the consumer's health once a minute, and returns the ages that it has scraped. It needs a fake clock.
func runOutage(t *testing.T, events traffic) (ages []string) {
	t.Helper()

	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "inbox.db")+"?_pragma=journal_mode(wal)&_pragma=synchronous(off)")
	requireOK(t, err)

	defer db.Close()

	// A second connection would wait for SQLite's write lock on the fake clock. That clock stops for good if another
	// writer waits for the inbox's mutex meanwhile.
	db.SetMaxOpenConns(1)

	ib, err := inbox.New(db, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{}))
	requireOK(t, err)
	requireOK(t, ib.Migrate(t.Context()))

	broker := make(backlog, 100)
	sub, err := ib.Subscriber("billing", broker, inbox.WithConcurrency(100))
	requireOK(t, err)

	delivered, err := sub.Subscribe(t.Context(), "orders")
	requireOK(t, err)

	var handler sync.WaitGroup

	defer handler.Wait()
	defer func() { requireOK(t, sub.Close()) }()

	handler.Go(func() { events.handle(ib, delivered) })

	step := min(events.every, time.Minute)
	sent := 0

	for elapsed := time.Duration(0); elapsed <= outageMinutes*time.Minute; elapsed += step {
		if elapsed%events.every == 0 {
			for range events.batch {
				sent++
				broker <- message.NewMessage(strconv.Itoa(sent), nil)
			}
		}

		pass(t, db, step)

		if elapsed%time.Minute == 0 {
			ages = append(ages, scrapeAge(t, ib))

			health, err := ib.Health(t.Context(), 10*time.Minute)
			requireOK(t, err)

			c := health.Consumers[0]
			isEarly := elapsed < 8*time.Minute && c.Alarm // the test's real duration adds to the age
			isMissed := elapsed >= 10*time.Minute && (c.State != inbox.HealthBehind || !c.Alarm)

			if isEarly || isMissed {
				t.Errorf("after %s, the consumer is %s: %s", elapsed, c.State, c.Cause)
			}
		}
	}

	var stored int

	requireOK(t, db.QueryRowContext(t.Context(), `SELECT count(*) FROM inbox`).Scan(&stored))

	if stored != sent {
		t.Errorf("%d of %d events are stored", stored, sent)
	}

	return ages
}

// pass lets time pass. SQLite ignores the fake clock, so the rows are aged instead.
func pass(t *testing.T, db *sql.DB, d time.Duration) {
	t.Helper()
	synctest.Wait()

	_, err := db.ExecContext(t.Context(), `UPDATE inbox SET received_at = strftime('%Y-%m-%d %H:%M:%f', received_at, ?)`,
		fmt.Sprintf("-%.0f seconds", d.Seconds()))
	requireOK(t, err)

	_, err = db.ExecContext(t.Context(), `UPDATE inbox_payloads SET due_at = due_at - ?1, not_before = not_before - ?1`, d.Milliseconds())
	requireOK(t, err)

	time.Sleep(2 * time.Second) // outlasts the pause between polls
	synctest.Wait()
}

func (tr traffic) handle(ib *inbox.Inbox, delivered <-chan *message.Message) {
	charge := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if tr.tenthSucceeds && strings.HasSuffix(msg.UUID, "0") {
			return nil, nil
		}

		return nil, inbox.RetryAfter(msg.Context(), 30*time.Second, errors.New("the provider is down"))
	})

	for msg := range delivered {
		if _, err := charge(msg); err != nil {
			msg.Nack()
		} else {
			msg.Ack()
		}
	}
}

func scrapeAge(t *testing.T, ib *inbox.Inbox) string {
	t.Helper()

	registry := prometheus.NewRegistry()
	m, err := metrics.New(registry)
	requireOK(t, err)
	m.Watch(ib)

	families, err := registry.Gather()
	requireOK(t, err)

	for _, f := range families {
		if f.GetName() == "inbox_oldest_unprocessed_seconds" {
			return fmt.Sprint(f.GetMetric()[0].GetGauge().GetValue())
		}
	}

	return "_" // a missing sample
}
