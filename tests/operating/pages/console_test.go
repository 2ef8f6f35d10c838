// Package pages_test opens the console's pages on PostgreSQL, with more events than they may read.
package pages_test

import (
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// With a million dead letters, reading all of them for a page would take a minute.
func TestPagesReadLittle(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "whatever the number of dead letters and events", func(t *testing.T, db *testdb.DB) {
		const (
			letters  = 40_000
			mostRead = 150_000 // rows and index entries of four pages; each event takes four or five
		)

		db.New(t)
		db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, received_at, consumer, source, event_id, event_type)
			SELECT md5(i::text)::uuid, now(), 'mailer', 'orders', i, '' FROM generate_series(1, $1::int) AS i`, letters)
		db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, attempts, dead_at, last_error, message)
			SELECT md5(i::text)::uuid, md5('')::uuid, 3, now() - i * interval '1 second', 'no mailbox for ' || i, '' FROM generate_series(1, $1::int) AS i`, letters)
		db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, processed_at, consumer, source, event_id, event_type)
			SELECT (lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint - i * 50), 12, '0') || substr(md5(i::text), 1, 20))::uuid, now(), 'billing', 'orders', i, ''
			FROM generate_series(1, $1::int) AS i`, letters) // 1,200 a minute

		db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type) VALUES (md5('late')::uuid, 'mailer', 'orders', 'late', '')`)
		db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, due_at, attempts, message) VALUES (md5('late')::uuid, md5('')::uuid, now(), 1, '')`)

		pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		before := read(t, db)

		handler := open(t, pool.New(t))

		for path, want := range map[string]string{"dead": "no mailbox for …", "dead?before=1": "No older dead letters", "events": "late", "": "about [0-9,]+ events in the last hour, at most 1,2"} {
			if page := get(handler, path); !regexp.MustCompile(want).MatchString(page) {
				t.Errorf("no %q in /%s\n%s", want, path, page)
			}
		}

		require.OK(t, pool.Close()) // PostgreSQL publishes what a connection has read when it ends

		require.Eventually(t, "what was read is published", func() bool { return read(t, db) > before })

		if n := read(t, db) - before; n > mostRead {
			t.Errorf("%d rows and index entries were read, more than %d", n, mostRead)
		}
	})
}

// No index finds one consumer's dead letters or retries, so its page must not search for them.
func TestAConsumersPageSaysWhatItOmits(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	handler := open(t, db.New(t))

	// The oldest dead letter and the newest retry belong to billing, each beyond 1,000 of mailer.
	db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, received_at, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, now() - (2200 - i) * interval '1 ms', CASE i % 1100 WHEN 0 THEN 'billing' ELSE 'mailer' END, 'orders', 'event-' || i, ''
		FROM generate_series(1, 2200) AS i`)
	db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, attempts, dead_at, due_at, last_error, message)
		SELECT md5(i::text)::uuid, md5((i % 1100 = 0)::text)::uuid, 1, CASE WHEN i <= 1100 THEN now() - i * interval '1 second' END,
			CASE WHEN i > 1100 THEN now() + interval '1 hour' END, 'timeout', '' FROM generate_series(1, 2200) AS i ORDER BY i`)

	page := get(handler, "consumer?name=billing")
	require.Equal(t, "listed errors", strings.Count(page, "timeout"), 0)

	for _, link := range []string{"search?state=dead&amp;consumer=billing", "events?state=waiting&amp;consumer=billing"} {
		require.Equal(t, "links to "+link, strings.Count(page, link), 1)
	}

	require.Equal(t, "mailer's groups", strings.Count(get(handler, "consumer?name=mailer"), "timeout"), 1)
}

func TestSearchesAndBlockedKeysReadLittle(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	const (
		letters  = 20_000
		mostRead = 15_000 // a search reads 5,000 rows, and the page of blocked keys counts up to 1,000
	)

	db := testdb.Open(t, testdb.PGX)
	db.New(t)

	// Many dead letters, of which the first blocks 1,200 messages, each with a step.
	filling := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
	filling.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, 'mailer', 'orders', 'event-' || i, '' FROM generate_series(1, $1::int + 1200) AS i`, letters)
	filling.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, ordering_key, not_before, attempts, dead_at, last_error, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, CASE WHEN i > $1::int THEN 1 ELSE i END, CASE i WHEN 1 THEN timestamptz '9999-12-31 23:59:59+00' END, 0,
			CASE WHEN i <= $1::int THEN now() END, 'timeout', '' FROM generate_series(1, $1::int + 1200) AS i`, letters)
	filling.Exec(t, `INSERT INTO `+db.Table("inbox_steps")+` (key, step, result) SELECT md5(i::text)::uuid, 's', '' FROM generate_series(1, $1::int) AS i`, letters)
	require.OK(t, filling.Close())

	pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
	pool.SetMaxOpenConns(1) // so that all counts are published at once

	handler := open(t, pool.New(t), console.WithAuthorizePayloads(anybody))

	for path, want := range map[string]string{
		"search?payload=absent&state=unprocessed": "No event matches",
		"search?payload=absent&state=processed":   "No match so far",
		"blocked":                                 ">1,000+<",
	} {
		require.Contains(t, html.UnescapeString(get(handler, path)), want)
	}

	require.OK(t, pool.Close())
	require.Eventually(t, "what was read is published", func() bool { return read(t, db) >= 5000 })

	if n := read(t, db); n > mostRead {
		t.Errorf("%d rows and index entries were read, more than %d", n, mostRead)
	}
}

func TestASearchContinuesBeyondItsFirstScan(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	handler := open(t, db.New(t))

	db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, 'mailer', 'orders', 'event-' || i, '' FROM generate_series(1, 5100) AS i`)
	db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, attempts, dead_at, last_error, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, 1, now() - i * interval '1 second', 'order #' || i, '' FROM generate_series(1, 5100) AS i`)

	page := get(handler, "search?error=order+%235050")
	require.Equal(t, "the first page is marked as incomplete", strings.Contains(page, "No match so far"), true)

	page = get(handler, html.UnescapeString(regexp.MustCompile(`search\?cursor=[^"]+`).FindString(page)))
	require.Equal(t, "older matches", regexp.MustCompile(`event-\d+`).FindAllString(page, -1), []string{"event-5050"})
}

func TestPagesSayWhatTheyOmit(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	handler := open(t, db.New(t), console.WithAuthorizePayloads(anybody))

	// All dead letters block their keys. Only the oldest belongs to billing.
	db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, CASE i WHEN 2100 THEN 'billing' ELSE 'mailer' END, 'orders', 'event-' || i, '' FROM generate_series(1, 2100) AS i`)
	db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, ordering_key, not_before, attempts, dead_at, last_error, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, i, '9999-12-31 23:59:59+00', 1, now() - i * interval '1 second', 'timeout', ''
		FROM generate_series(1, 2100) AS i`)

	link := func(from, to string) string {
		return html.UnescapeString(regexp.MustCompile(regexp.QuoteMeta(to) + `[^"]+`).FindString(get(handler, from)))
	}

	for path, want := range map[string]string{
		link("dead", "dead?group="):                       "Only the newest 100 are listed",
		"blocked?consumer=billing":                        "inbox dead --blocking",
		"search?consumer=billing":                         "No match so far",
		link("search?consumer=billing", "search?cursor="): "event-2100",
	} {
		require.Contains(t, get(handler, path), want)
	}
}

func get(handler http.Handler, path string) string {
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/"+path, nil))

	return response.Body.String()
}

// Somebody who sees one event, and discards it, has not decided about thousands of older ones that were not read.
func TestDecisionsAreAboutWhatWasCounted(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "all of it at once, and nothing older", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)

		// The newest 1,000 are 997 timeouts and 3 that were declined. A fourth was given up at the same time, and so shares their page.
		db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, received_at, consumer, source, event_id, event_type)
			SELECT md5(i::text)::uuid, now(), 'billing', 'orders', i, '' FROM generate_series(1, 2001) AS i`)
		db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, ordering_key, attempts, dead_at, last_error, message)
			SELECT md5(i::text)::uuid, md5('')::uuid, 1, 3, now() - CASE WHEN i = 1 OR i > 998 AND i < 1002 THEN 998 ELSE i END * interval '1 second',
				CASE WHEN i BETWEEN 2 AND 998 THEN 'timeout' ELSE 'card declined' END, '' FROM generate_series(1, 2001) AS i`)

		handler := open(t, ib, console.WithAuthorize(anybody))
		page := get(handler, "dead")

		// click sends the form of a group, and returns what was done.
		click := func(group, action string) string {
			_, fromGroup, _ := strings.Cut(page, ">"+group+"</a>")
			result := get(handler, submit(t, handler, action, formOf(fromGroup, action)))

			_, done, _ := strings.Cut(result, `class="done"`)
			done, _, _ = strings.Cut(done, "</p>")

			return done[strings.IndexByte(done, '>')+1:]
		}

		require.Equal(t, "the small group", click("card declined", "discard"), "4 events discarded.")
		require.Equal(t, "the large group", click("timeout", "requeue"), "997 events requeued.")

		// A worker would start in between, with the newest of an ordering key.
		require.Equal(t, "transactions", db.Int(t, `SELECT count(DISTINCT xmin::text) FROM `+db.Table("inbox_payloads")+` WHERE dead_at IS NULL`), 1)
	})
}

func read(t testing.TB, db *testdb.DB) int {
	t.Helper()

	return db.Int(t, `SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = $1)
		+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = $1)`, db.Schema)
}

func TestTheErrorsOfAFailingConsumerAreFoundBehindThoseOfAnother(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	handler, db := withDeadLetters(t, 5100)
	db.Exec(t, `UPDATE `+db.Table("inbox")+` SET consumer = 'billing' WHERE event_id = 'event-5100'`)

	// TestAnAlarmLinksToEachCause, in the module console, has these links.
	const dead, givenUp = "search?state=dead&consumer=billing&scan=1", "search?state=given-up&consumer=billing&scan=1"

	page := get(handler, dead)
	require.Equal(t, "errors of dead letters", findAll(page, `class="text">(\w+)`), []string{"declined"})

	submit(t, handler, "discard", formOf(page, "discard"))
	require.Equal(t, "errors of discarded letters", findAll(get(handler, givenUp), `class="text">(\w+)`), []string{"declined"})
}
