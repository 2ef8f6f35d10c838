package main

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

const pagesTable = "bench_pages.inbox"

// pages measures how long the console takes for each page.
func pages(ctx context.Context, b bench) error {
	db, err := b.open(b.drivers[0])
	if err != nil {
		return err
	}
	defer db.Close()

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithTable(pagesTable))
	if err != nil {
		return err
	}

	letters := max(1000, int(b.duration.Seconds()*1_000_000))
	if err := bury(ctx, db, ib, letters); err != nil {
		return err
	}

	handler, err := console.New(ib, console.WithAuthorizePayloads(func(*http.Request) bool { return true }))
	if err != nil {
		return err
	}

	open := func(path string) (string, error) {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+path, nil))

		if response.Code != http.StatusOK {
			return "", fmt.Errorf("/%s: status %d", path, response.Code)
		}

		return response.Body.String(), nil
	}

	groups, err := open("dead")
	if err != nil {
		return err
	}

	group := regexp.MustCompile(`dead\?group=\w+`).FindString(groups)

	events, err := open(group)
	if err != nil {
		return err
	}

	event := regexp.MustCompile(`event\?id=[\w-]+`).FindString(events)
	older := fmt.Sprintf("dead?before=%d", time.Now().Add(-30*time.Minute).UnixMicro())

	fmt.Printf("\nPages of the console beside %d dead letters, milliseconds: the median of 20, and their mean processor time, with the server's\n", letters)

	for _, page := range []struct{ name, path string }{
		{"consumers", ""},
		{"one consumer", "consumer?name=consumer-1"},
		{"dead letters", "dead"},
		{"older dead letters", older},
		{"one error group", group},
		{"search by error", "search?error=no+customer"},
		{"search by error, no match", "search?error=absent"},
		{"search by payload, no match", "search?payload=absent"},
		{"search by consumer, no match", "search?consumer=absent"},
		{"blocked keys", "blocked"},
		{"unprocessed", "events"},
		{"event", event},
		{"processes", "processes"},
		{"upkeep", "upkeep"},
		{"search for an id that has no time", "event?id=4711"},
	} {
		const times = 20

		before := readProcessors(b.meter.postmaster)

		_, median, err := repeat(times, func() error {
			_, err := open(page.path)

			return err
		})
		if err != nil {
			return err
		}

		used := readProcessors(b.meter.postmaster).since(before)
		fmt.Printf("  %-34s %8.1f %8.1f\n", page.name, median, float64((used.consumer+used.database).Milliseconds())/times)
	}

	return nil
}

// bury recreates the tables, and stores dead letters of the last hour, of ten consumers with ten wrapped errors each. After
// them come a hundred messages that wait for their second attempt.
func bury(ctx context.Context, db *sql.DB, ib *inbox.Inbox, letters int) error {
	if err := execAll(ctx, db, `DROP SCHEMA IF EXISTS bench_pages CASCADE`); err != nil {
		return err
	}

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	_, err := db.ExecContext(ctx, `WITH events AS (
			INSERT INTO `+pagesTable+` (key, received_at, consumer, source, event_id, event_type)
			SELECT (lpad(to_hex((extract(epoch FROM at) * 1000)::bigint), 12, '0') || substr(md5(i::text), 1, 20))::uuid,
				at, 'consumer-' || i % 10, 'orders', i, 'order_placed'
			FROM (SELECT i, now() - ($1 - i) * interval '1 hour' / $1 AS at FROM generate_series(1, $1::int + 100) AS i) AS n
			RETURNING key, received_at, consumer, event_id::int AS i
		)
		INSERT INTO `+pagesTable+`_payloads (key, queue, due_at, attempts, dead_at, last_error, message)
		SELECT key, md5(consumer)::uuid, CASE WHEN i > $1 THEN now() + interval '1 hour' END, 1, CASE WHEN i <= $1 THEN received_at END,
			'step ' || chr(65 + i / 10 % 10) || ' found no customer ' || i || ': sending the receipt: loading the billing address: '
				|| 'Get "https://customers.internal/v2/accounts/' || md5(i::text)::uuid || '": unexpected status 404 Not Found',
			decode(repeat('00', 256), 'hex') FROM events`, letters)
	if err != nil {
		return err
	}

	_, err = db.ExecContext(ctx, `VACUUM ANALYZE`) // it would begin by itself while the pages are measured

	return err
}
