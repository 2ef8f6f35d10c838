package cli_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDurations(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))

	for typed, want := range map[string]string{"1w": "7d", "1d12h": "36h0m", "1.5D": "36h0m", "2 weeks 1 day\r": "15d", "2wks, .5d 12h": "15d"} {
		_, complaint := s.run(t, negative, "stale", "--older-than", typed)
		requireLine(t, complaint, "longer than "+want+"\n")
	}

	for typed, want := range map[string]string{"1M": "months", "30": "units", "1d12": "units", "1,5d": "units"} {
		_, complaint := s.run(t, usage, "purge", "--older-than", typed)
		requireLine(t, complaint, want)
	}

	s.run(t, done, "status", "--fail-if-stale=1d")
}

func TestKeyLists(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))

	for i, list := range []struct{ args, stdin string }{
		{args: "\ufeffKEY1\r|KEY2\r|\r"}, // from xargs
		{args: "KEY1\r\nID2\r\nID1"},
		{args: "KEY1, KEY2"},
		{args: "-", stdin: "\ufeffKEY1\r\n\r\n ID2 \r\n"},
		{args: "-", stdin: "event_id;Key\r\nx;KEY1\r\ny;KEY2\r\n"},
		{args: "-", stdin: "\ufeff" + `{"key":"KEY1","event_id":"x"}` + "\r\n{\n  \"key\": \"KEY2\"\n}\n"}, // from --json and jq
	} {
		id1, id2 := fmt.Sprint("a", i), fmt.Sprint("b", i)
		s.bury(t, id1, id2)

		fill := strings.NewReplacer("KEY1", keyOf(id1), "KEY2", strings.ToUpper(keyOf(id2)), "ID1", id1, "ID2", id2).Replace
		c := s.command(strings.Split("discard|"+fill(list.args), "|")...)
		c.Stdin = strings.NewReader(fill(list.stdin))
		out, _ := run(t, c, done)
		requireLine(t, out, "2 discarded")
	}

	_, complaint := s.run(t, usage, "discard", "-", "--consumer=billing", "--yes")
	requireLine(t, complaint, "empty")

	c := s.command("discard", "-") // an empty cell must not select a dead letter without an id
	c.Stdin = strings.NewReader("key,note\n,x\n")
	_, complaint = run(t, c, usage)
	requireLine(t, complaint, "line 2", "empty")

	c = s.command("discard", "-")
	c.Stdin = strings.NewReader(`{"requeued":1}`)
	_, complaint = run(t, c, usage)
	requireLine(t, complaint, "object 1", "empty")
	s.run(t, usage, "edit", "", "--replace=a", "--with=b")
}

func TestEventIDsInPlaceOfKeys(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, anyEngine()))

	for _, id := range []string{"8c0c2f4e-3a52-4d5b-9f0e-0e6a6f3e7f11", "0197a3c2-8f00-7000-8000-000000000001"} {
		s.bury(t, id)
		testdb.Bury(t, s.ib, "mailer", "orders", errors.New("no mailbox"), message.NewMessage(id, nil))

		_, complaint := s.run(t, usage, "discard", id)
		require.Contains(t, complaint, "ambiguous", keyOf(id), `"mailer"`)
		s.run(t, done, "discard", id, "--consumer=mailer")
		s.run(t, done, "discard", id) // only one dead letter has the id now
		require.Equal(t, "state", s.entry(t, id).State, inbox.StateProcessed)
	}

	prefix := strings.Repeat("x", 300)
	s.bury(t, prefix+"1")
	s.run(t, negative, "discard", prefix+"2")
	s.run(t, done, "discard", prefix+"1")
}

func TestAServicesOwnDSN(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, allDialects, "is accepted", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")

		dsns := []string{"\ufeff\"" + db.DSN + "\"\r\n"}

		switch db.Engine.Dialect {
		case inbox.Postgres:
			u, err := url.Parse(db.DSN)
			require.OK(t, err)

			u.Scheme, u.RawQuery = "pgx5", strings.TrimPrefix(u.RawQuery+"&pool_max_conns=9&binary_parameters=yes&x-migrations-table=m", "&")
			dsns = append(dsns, u.String(), u.String()+"&description_cache_capacity=0",
				db.DSN+"&statement_cache_capacity=0&gssencmode=disable&sslcompression=0",
				db.DSN+"&statement_cache_mode=describe&prefer_simple_protocol=true&pgbouncer=true")

			s.run(t, failed, "dead", "--dsn", db.DSN+"&gssencmode=require")
		case inbox.MySQL:
			dsns = append(dsns, "mysql://"+db.DSN)
		default:
			dsns = append(dsns, "sqlite3://"+strings.TrimPrefix(db.DSN, "file:"))
		}

		for _, dsn := range dsns {
			out, _ := s.run(t, done, "dead", "--dsn", dsn)
			require.Contains(t, out, keyOf("e1"))
		}
	})
}

func TestPipedOutputIsInert(t *testing.T) {
	t.Parallel()

	const id = "e1\u202e\x1b[2J\u009b\r\nforged"

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	testdb.Bury(t, s.ib, "billing", "orders", errors.New(id), message.NewMessage(id, []byte("\x1b\u202e")))

	for _, args := range [][]string{{"dead"}, {"show", keyOf(id), "--payload"}, {"dead", "--json"}} {
		out, _ := s.run(t, done, args...)
		require.Contains(t, out, `e1\u202e`)

		if strings.ContainsAny(out, "\u202e\x1b\u009b\r") || strings.Contains(out, "\nforged") {
			t.Errorf("%v prints %q", args, out)
		}

		if slices.Contains(args, "--json") {
			require.Equal(t, "id", object(t, out)["event_id"], any(id))
		}
	}
}

func TestPurgeBelowTheRetention(t *testing.T) {
	t.Parallel()

	s := withOldEvent(t, testdb.Open(t, anyEngine()))
	s.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond })

	service := newStation(t, s.DB, inbox.WithRetention(40_000*24*time.Hour)) // so long that it keeps the old event
	service.process(t, "recent")

	fixture.StartUpkeep(t, service.ib)
	require.Eventually(t, "the retention is recorded", func() bool {
		stats, err := s.ib.Stats(t.Context())

		return err == nil && stats.RecordedRetention > 0
	})

	for _, args := range [][]string{{"purge"}, {"archive", "export", "file://" + t.TempDir()}} {
		_, refusal := s.run(t, negative, append(args, "--older-than=30m")...)
		require.Contains(t, refusal, "30 minutes", "add --yes")
		require.Equal(t, "rows after a script without --yes", s.Count(t, "inbox"), 2)
	}

	for _, answer := range []struct {
		typed      string
		code, rows int
	}{{"\n", negative, 2}, {"\x03", interrupted, 2}, {"y\n", done, 1}} {
		c := s.command("purge", "--older-than=1w")
		shown := onTerminal(t, c)
		require.Eventually(t, "it asks", func() bool { return strings.Contains(shown.String(), "7 days; 1 record?") })

		_, err := io.WriteString(shown.keyboard, answer.typed)
		require.OK(t, err)

		_ = c.Wait()
		require.Equal(t, "exit code", c.ProcessState.ExitCode(), answer.code)
		require.Equal(t, "rows", s.Count(t, "inbox"), answer.rows)
	}

	_, warning := s.run(t, done, "archive", "export", "file://"+t.TempDir(), "--older-than=1m", "--yes")
	requireLine(t, warning, "warning", "1 minute", "retention of 40000 days")
	_, warning = s.run(t, done, "purge", "--older-than=40000d")
	require.Equal(t, "warning at the retention", warning, "")
}

// registered returns a table whose consumers have each handled an event, and keep their records for ever.
func registered(t *testing.T, consumers ...string) *scene {
	t.Helper()

	db := testdb.Open(t, testdb.SQLite)

	for _, name := range consumers {
		s := fixture.New(t, db, fixture.Consumer(name))
		stop := fixture.StartUpkeep(t, s.Inbox)
		require.OK(t, s.Handle("e1", func(context.Context) error { return nil }))
		stop()
	}

	return &scene{station: newStation(t, db)}
}

func TestKeepingForEverIsARetention(t *testing.T) {
	t.Parallel()

	s := registered(t, "billing", "mailer")

	for _, age := range []string{"0s", "30d"} {
		_, refusal := s.run(t, negative, "purge", "--older-than", age)
		require.Contains(t, refusal, `consumer "billing", which keeps its events for ever`, "add --yes")
	}

	s.run(t, negative, "mark", "billing", "unknown", "retired")
	s.run(t, negative, "purge", "--older-than=30d")
	require.Equal(t, "rows", s.Count(t, "inbox"), 2)

	s.run(t, done, "mark", "billing", "mailer", "retired")
	s.run(t, done, "purge", "--older-than=30d")
	s.run(t, negative, "purge", "--older-than=30m")
}

func TestALimitAloneSelectsNothingToDiscard(t *testing.T) {
	t.Parallel()

	_, complaint := registered(t, "billing").run(t, usage, "discard", "--consumer=billing", "--limit=5", "--yes")
	require.Contains(t, complaint, "add --all")
}
