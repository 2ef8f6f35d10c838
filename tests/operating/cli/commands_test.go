package cli_test

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// This is the most common task of somebody on call: a handler was broken, and is fixed now.
func TestFromADeadLetterToAProcessedEvent(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "takes three commands", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")

		out, _ := s.run(t, done, "status")
		require.Contains(t, out, "billing", "DEAD")

		out, _ = s.run(t, done, "dead")
		require.Contains(t, out, "no such customer", "billing")
		key := strings.Fields(strings.Split(out, "\n")[1])[0]

		out, _ = s.run(t, done, "requeue", key)
		requireLine(t, out, "1 requeued")
		s.work(t)

		out, _ = s.run(t, done, "show", "e1", "--consumer", "billing", "--source", "orders")
		require.Contains(t, out, "state         processed", "e1")
	})
}

func TestDeadLettersAreListedWithoutTheirMessages(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "which may be large", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")
		s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET message = ''") // an error for those who read it

		out, _ := s.run(t, done, "dead", "--json")
		require.Contains(t, out, "stored message")

		out, _ = s.run(t, done, "dead")
		if !strings.HasSuffix(out, "no such customer\n") {
			t.Errorf("the message was read:\n%s", out)
		}
	})
}

func TestShow(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "finds an event by its parts, its key, or its id alone, and shows its payload when asked to", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")

		key := keyOf("e1")

		for _, args := range [][]string{{"show", "e1", "--consumer=billing", "--source=orders"}, {"show", key}, {"show", "e1"}, {"show", "e1", "--scan"}} {
			out, _ := s.run(t, done, args...)
			require.Contains(t, out, key, "billing", "orders", "state         dead", "no such customer", "attempts")

			require.Lacks(t, out, "secret")
		}

		out, _ := s.run(t, done, "show", key, "--payload")
		require.Contains(t, out, "secret payload of e1")

		out, _ = s.run(t, done, "show", key, "--json", "--payload")
		e := object(t, out)
		require.Equal(t, "event_id", e["event_id"], any("e1"))
		require.Equal(t, "payload", e["payload"], any("c2VjcmV0IHBheWxvYWQgb2YgZTE="))

		const timed = "0197a3c2-8f00-7000-8000-000000000001"

		s.bury(t, timed)
		out, _ = s.run(t, done, "show", timed)
		require.Contains(t, out, keyOf(timed), "state         dead", "created       2025-06-24 21:05:26.272 UTC")

		const early = "03000000-0000-7000-8000-000000000001" // by the clock of its producer

		s.bury(t, early)
		out, _ = s.run(t, done, "show", early)
		require.Contains(t, out, "created       2074-07-", " UTC, in ")

		events := fixture.NewPublisher(t, s.ib, "events", running.Failing(errors.New(brokerIsDown))) // published messages are not kept

		_, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{message.NewMessage("receipt", []byte("12345"))},
				events.Publish("paid", message.NewMessageWithContext(msg.Context(), "notice", nil))
		})(message.NewMessage("e3", nil))
		require.ErrorNames(t, err, brokerIsDown)

		out, _ = s.run(t, done, "show", keyOf("e3"))
		require.Contains(t, out, "state         processed", "output        message receipt, 5 bytes\n",
			"output        message notice, 0 bytes, to topic paid of publisher events")

		_, complaint := s.run(t, negative, "show", "e2", "--consumer=billing", "--source=orders")
		requireLine(t, complaint, `"e2"`, "not on record", "--scan")
		_, complaint = s.run(t, negative, "show", "8c0c2f4e-3a52-4d5b-9f0e-0e6a6f3e7f11") // could be a key
		requireLine(t, complaint, "not on record")

		for _, args := range [][]string{{"e2", "--scan"}, {"0197a3c2-8f00-7000-8000-000000000002"}, {keyOf("e2")}} {
			_, complaint = s.run(t, negative, append([]string{"show"}, args...)...)
			requireLine(t, complaint, args[0], "not on record")
		}
	})
}

func TestStatus(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "tells what waits, and fails for probes", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		out, _ := s.run(t, done, "status", "--fail-if-stale=10m", "--fail-if-dead=1")
		require.Contains(t, out, "No unfinished events, no dead letters", "ib.Plugin", "ib.Run")
		s.bury(t, "e1")

		out, _ = s.run(t, done, "status")
		require.Contains(t, out, "billing   0         0       0        1     -\n") // nothing waits, so nothing is the oldest

		out, _ = s.run(t, done, "status", "--json")
		got := object(t, out)
		require.Equal(t, "fields", slices.Sorted(maps.Keys(got)), []string{
			"activity", "bytes", "consumers", "health", "partitions", "paused", "pauses", "processes", "stalls", "unpublished", "upkeep",
		})
		require.Equal(t, "fields of a consumer", slices.Sorted(maps.Keys(got["consumers"].([]any)[0].(map[string]any))), []string{
			"at_least", "blocked_keys", "collisions", "consumer", "dead", "leased", "oldest_unprocessed_seconds", "received", "refused", "waiting",
		})

		_, complaint := s.run(t, negative, "status", "--fail-if-dead=1")
		requireLine(t, complaint, "1 dead letters")

		s.Exec(t, "INSERT INTO "+s.Table("inbox")+" (key, consumer, source, event_id, event_type, received_at) SELECT "+otherKey(db)+
			", 'mailer', '', 'e9', '', '2001-01-01' FROM "+s.Table("inbox"))
		s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+" (key, queue, due_at, attempts, message) SELECT "+otherKey(db)+
			", queue, "+now(db)+", 0, message FROM "+s.Table("inbox_payloads"))
		_, complaint = s.run(t, negative, "status", "--fail-if-stale=10m")
		requireLine(t, complaint, `"mailer" is behind`, "unprocessed event")

		out, _ = s.run(t, done, "stale")
		require.Contains(t, out, "80000000-0000-0000-0000-000000000009", "received")
		_, complaint = s.run(t, negative, "stale", "--older-than=40000d")
		requireLine(t, complaint, "no event")
	})
}

func TestStaleReadsNoMoreOfALargeBacklogThanItShows(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "by the statistics of the server", func(t *testing.T, db *testdb.DB) {
		const (
			events   = 5000
			mostRead = 4 * events // rows and index entries
		)

		s := newStation(t, db)
		s.Exec(t, "INSERT INTO "+s.Table("inbox")+` (key, consumer, source, event_id, event_type, received_at)
		SELECT gen_random_uuid(), 'billing', '', i, '', now() - interval '1 hour' FROM generate_series(1, $1::int) AS i`, events)
		s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+` (key, queue, due_at, attempts, message)
		SELECT key, md5('')::uuid, now(), 0, '' FROM `+s.Table("inbox"))

		read := func() int {
			return s.Int(t, `SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = $1)
			+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = $1)`, s.Schema)
		}

		before := read()
		out, _ := s.run(t, done, "stale")
		require.Equal(t, "lines", strings.Count(out, "\n"), 1+1000)
		require.Eventually(t, "what was read is counted", func() bool { return read()-before >= 1000 })

		if n := read() - before; n > mostRead {
			t.Errorf("%d rows and index entries were read, more than %d", n, mostRead)
		}
	})
}

func otherKey(db *testdb.DB) string {
	if db.Engine.Dialect == inbox.SQLite {
		return "x'80000000000000000000000000000009'"
	}

	return "'80000000-0000-0000-0000-000000000009'::uuid"
}

func now(db *testdb.DB) string {
	if db.Engine.Dialect == inbox.SQLite {
		return "1000"
	}

	return "now()"
}

func inAMinute(db *testdb.DB) string {
	if db.Engine.Dialect == inbox.SQLite {
		return "dead_at + 60000"
	}

	return "dead_at + interval '1 minute'"
}

func TestDecisions(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "by filter count first, and are all or nothing by key", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, running.Numbered("e%d", 5)...)

		dead := func() int { return len(testdb.Dead(t, s.ib)) }

		_, complaint := s.run(t, negative, "requeue", "--error=customer")
		requireLine(t, complaint, "5 dead letters match", "--yes")
		_, complaint = s.run(t, negative, "discard", "--consumer=nobody", "--all", "--yes")
		requireLine(t, complaint, "no dead letter matches")
		_, complaint = s.run(t, negative, "dead", "--older-than=1h")
		requireLine(t, complaint, "no dead letter matches")

		key := keyOf("e1")
		nobody := keyOf("nobody")
		_, complaint = s.run(t, negative, "discard", key, nobody)
		requireLine(t, complaint, nobody, "nothing was discarded")
		require.Equal(t, "dead", dead(), 5)

		out, _ := s.run(t, done, "discard", key)
		requireLine(t, out, "1 discarded")

		s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET dead_at = "+inAMinute(db)+" WHERE dead_at IS NOT NULL") // by another clock
		out, _ = s.run(t, done, "requeue", "--newer-than=1h", "--yes", "--json")
		require.Equal(t, "requeued", object(t, out)["requeued"], any(4.0))
		require.Equal(t, "dead", dead(), 0)
	})
	testdb.ForEach(t, pgxAndSQLite, "about what is on record need --yes", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.process(t, "e1")

		args := []string{"forget", "e1", "--consumer=billing", "--source=orders"}
		_, complaint := s.run(t, negative, args...)
		requireLine(t, complaint, "processed", "--yes")
		out, _ := s.run(t, done, append(args, "--yes", "--json")...)
		require.Equal(t, "forgotten", object(t, out)["forgotten"], any(1.0))
		_, complaint = s.run(t, negative, append(args, "--yes")...)
		requireLine(t, complaint, "not on record")

		s.bury(t, "e1") // which is a dead letter now
		_, complaint = s.run(t, negative, append(args, "--yes")...)
		requireLine(t, complaint, "dead", "requeue")
		require.Equal(t, "messages", s.Count(t, "inbox_payloads"), 1)
	})
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "makes the tables, or says how", func(t *testing.T, db *testdb.DB) {
		s := &station{DB: db}
		_, complaint := s.run(t, failed, "status")
		requireLine(t, complaint, "inbox migrate")

		sql, _ := s.run(t, done, "migrate", "--dry-run")
		require.Contains(t, sql, "CREATE TABLE", `"`+s.Schema+`"."inbox"`)
		_, _ = s.run(t, failed, "status")

		_, told := s.run(t, done, "migrate")
		requireLine(t, told, "version")
		_, told = s.run(t, done, "migrate")
		requireLine(t, told, "nothing to do")
		sql, _ = s.run(t, done, "migrate", "--dry-run")
		require.Equal(t, "pending", sql, "")

		c := s.command("status")
		c.Args[len(c.Args)-1] = s.Schema + ".inbocks"
		_, complaint = run(t, c, failed)
		requireLine(t, complaint, "no inbox", "inbocks", "--table") // since there are others

		s.Exec(t, "DELETE FROM "+s.Table("inbox_migrations"))
		c = s.command("status")
		c.Args[len(c.Args)-1] = strings.TrimPrefix(s.Inbox(), "main.") // as the command lists it
		_, complaint = run(t, c, failed)
		requireLine(t, complaint, "have version 0", "run inbox migrate")
		s.run(t, done, "migrate")
		s.run(t, done, "status")

		s.Exec(t, "CREATE TABLE "+s.Table("letters")+" (id integer)")
		c = s.command("migrate")
		c.Args[len(c.Args)-1] = s.Schema + ".letters"
		_, complaint = run(t, c, failed)
		requireLine(t, complaint, "letters", "column")

		s.Exec(t, "INSERT INTO "+s.Table("inbox_migrations")+" (version) VALUES (1000)")

		for _, args := range [][]string{{"status"}, {"migrate"}, {"dead"}} {
			_, complaint = s.run(t, failed, args...)
			requireLine(t, complaint, "version 1000")
		}
	})
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "creates a file", func(t *testing.T, db *testdb.DB) {
		file := filepath.Join(t.TempDir(), "new.db")
		s := &station{DB: &testdb.DB{Engine: db.Engine, DSN: file, Schema: "main"}}
		_, complaint := s.run(t, usage, "migrate", "--dry-run")
		requireLine(t, complaint, "no such file")
		_, told := s.run(t, done, "migrate")
		requireLine(t, told, "version")
		s.run(t, done, "status")
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "says that it partitions a table", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		sql, _ := s.run(t, done, "migrate", "--partitioning=24h", "--dry-run")
		require.Contains(t, sql, "partitioned", "cannot be undone")
		_, _ = s.run(t, negative, "partitions")
		_, told := s.run(t, done, "migrate", "--partitioning=24h")
		requireLine(t, told, "partitioned")
		_, told = s.run(t, done, "migrate", "--partitioning=24h")
		requireLine(t, told, "nothing to do")
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "refuses a period that is none", func(t *testing.T, db *testdb.DB) {
		s := &station{DB: db}

		for _, period := range []string{"0h", "9000h"} {
			for _, command := range []string{"migrate", "schema"} {
				_, complaint := s.run(t, usage, command, "--partitioning="+period)
				requireLine(t, complaint, "WithPartitioning("+strings.TrimSuffix(period, "h"))
			}
		}

		s.run(t, failed, "status") // there are no tables
	})
}

func TestSchema(t *testing.T) {
	t.Parallel()

	for _, dialect := range []string{"postgres", "sqlite"} {
		out, _ := (&station{DB: &testdb.DB{Schema: "shop"}}).run(t, done, "schema", "--dialect", dialect)
		require.Contains(t, out, "CREATE TABLE", `"shop"."inbox"`)
	}
}

func TestBench(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "leaves nothing behind", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		out, _ := s.run(t, done, "bench", "--duration=20ms", "--in-flight=2")
		require.Contains(t, out, "without an inbox", "duplicates")

		require.Equal(t, "tables of the bench", s.benchTables(t), 0)
	})
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "waits for others who write", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		c := s.command("bench", "--duration=20ms", "--in-flight=8")
		file, _, _ := strings.Cut(s.dsn(), "?")
		c.Env = append(c.Env, "INBOX_DSN="+file)
		run(t, c, done)
	})
}

// benchTables returns the number of tables that the bench has created.
func (s *station) benchTables(t testing.TB) int {
	t.Helper()

	if s.Engine.Dialect == inbox.SQLite {
		return s.Int(t, "SELECT count(*) FROM sqlite_master WHERE name LIKE 'inbox_bench_%'")
	}

	return s.Int(t, "SELECT count(*) FROM pg_tables WHERE tablename LIKE 'inbox_bench_%' AND schemaname = $1", s.Schema)
}

func TestCompletion(t *testing.T) {
	t.Parallel()

	out, _ := (&station{DB: &testdb.DB{Schema: "shop"}}).run(t, done, "completion", "bash")
	require.Contains(t, out, "bash completion")
}

func object(t testing.TB, line string) (o map[string]any) {
	t.Helper()
	require.OK(t, json.Unmarshal([]byte(line), &o))

	return o
}

func writeFile(t testing.TB, text string) string {
	t.Helper()

	name := filepath.Join(t.TempDir(), "dsn")
	require.OK(t, os.WriteFile(name, []byte(text), 0o600))

	return name
}
