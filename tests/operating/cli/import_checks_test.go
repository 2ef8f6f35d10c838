package cli_test

import (
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	importedUUID = "7c9e6679-7425-40de-944b-e07fc1f900e7"
	importedHex  = "7c9e6679742540de944be07fc1f900e7"
)

// importTarget is the consumer billing on the topic orders. It has handled one event, and recorded its settings.
type importTarget struct {
	*station

	broker   running.Broker
	metadata message.Metadata
	calls    atomic.Int64
}

func startImportTarget(t *testing.T, db *testdb.DB, metadata message.Metadata, opts ...inbox.Option) *importTarget {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond })

	s := &importTarget{station: &station{DB: db, ib: db.New(t, opts...)}, broker: running.NewBroker(), metadata: metadata}

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(s.ib.Middleware)
	router.AddConsumerHandler("billing", "orders", s.broker, func(*message.Message) error {
		s.calls.Add(1)

		return nil
	})
	running.Run(t, router)

	s.skips(t, "0b1e6679-7425-40de-944b-e07fc1f900aa")
	require.Eventually(t, "the consumer's record", func() bool {
		return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_upkeep")+" WHERE duty = 'consumer billing'") == 1
	})

	return s
}

// skips delivers an event, and reports whether the service took it for a duplicate.
func (s *importTarget) skips(t *testing.T, id string) bool {
	t.Helper()

	before, msg := s.calls.Load(), message.NewMessage(id, nil)
	for key, value := range s.metadata {
		msg.Metadata.Set(key, value)
	}

	s.broker.Deliver(t, msg)

	return s.calls.Load() == before
}

// refuses requires an import to fail with these words, and to record nothing.
func (s *importTarget) refuses(t *testing.T, code int, args []string, words ...string) {
	t.Helper()

	before := s.Count(t, "inbox")

	_, complaint := s.run(t, code, args...)
	requireLine(t, complaint, words...)
	require.Equal(t, "records", s.Count(t, "inbox"), before)
}

// imports requires an import to succeed without a warning.
func (s *importTarget) imports(t *testing.T, args ...string) (out string) {
	t.Helper()

	out, warnings := s.run(t, done, args...)
	require.Equal(t, "warnings", warnings, "")

	return out
}

func TestImportComparesWithTheService(t *testing.T) {
	t.Parallel()

	engines, upper := []testdb.Engine{testdb.PGX, testdb.SQLite, testdb.MySQL}, strings.ToUpper(importedUUID)

	testdb.ForEach(t, engines, "names and spellings", func(t *testing.T, db *testdb.DB) {
		s, file := startImportTarget(t, db, nil), writeFile(t, importedUUID)

		s.refuses(t, negative, importing(file, "--consumer=Billing"), `did you mean "billing"`)
		s.refuses(t, negative, importing(file, "--consumer=biling"), `did you mean "billing"`)
		s.refuses(t, negative, importing(file, "--source=order", "--dry-run"), `topic "orders"`)

		for id, word := range map[string]string{
			upper: "upper case", `\x` + importedHex: "binary", "0x" + strings.ToUpper(importedHex): "binary", importedHex: "hexadecimal",
			"'" + importedUUID + "'": "quotes", "{" + importedUUID + "}": "braces", "fJ5meXQlQN6US+B/wfkA5w==": "Base64",
		} {
			s.refuses(t, negative, importing(writeFile(t, importedUUID+"\n"+id)), word, "--force")
		}

		s.refuses(t, negative, importing("--query=SELECT '"+upper+"'"), "upper case")

		for word, args := range map[string][]string{
			"right column":  importing(writeFile(t, "1\n2")),
			`["billing"]`:   importing(file, "--consumer=mailer"),
			"in upper case": importing(writeFile(t, upper), "--force"),
		} {
			_, warning := s.run(t, done, args...)
			requireLine(t, warning, "warning", word)
		}

		s.imports(t, importing(file)...)
		require.Equal(t, "skips both spellings", s.skips(t, importedUUID) && s.skips(t, upper), true)
	})

	testdb.ForEach(t, engines, "WithKnownProducers and CloudEvents", func(t *testing.T, db *testdb.DB) {
		s := startImportTarget(t, db, message.Metadata{"ce_source": "/shop", "ce_specversion": "1.0"}, inbox.WithKnownProducers())
		file := writeFile(t, "Message ID\n"+upper)

		s.refuses(t, negative, importing(file), "CloudEvents", `"/shop"`)

		_, warning := s.run(t, done, importing(file, "--source=/shop/eu")...)
		requireLine(t, warning, "warning", `"/shop"`)

		require.Equal(t, "the dry run", s.imports(t, importing(file, "--source=/shop", "--dry-run")...),
			"column: Message ID\nfirst ids, as they would be stored:\n  "+importedUUID+"\n1 ids are valid; nothing was imported\n")

		var result map[string]int64

		require.OK(t, json.Unmarshal([]byte(s.imports(t, importing(file, "--source=/shop", "--json")...)), &result))
		require.Equal(t, "imported", result["imported"], 1)
		require.Equal(t, "skips", s.skips(t, upper), true)
	})

	testdb.ForEach(t, pgxAndSQLite, "WithEventTime", func(t *testing.T, db *testdb.DB) {
		const timed = "01933b7e-6f1a-7cc3-98c4-dc0c0c07398f"

		s := startImportTarget(t, db, nil, inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return time.Now(), true }))

		s.refuses(t, negative, importing(writeFile(t, importedUUID)), "WithEventTime")
		s.imports(t, importing(writeFile(t, timed))...)
		require.Equal(t, "skips an id that has its own time", s.skips(t, timed), true)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "columns", func(t *testing.T, db *testdb.DB) {
		const mailed = "11116679-7425-40de-944b-e07fc1f900e7"

		s := startImportTarget(t, db, nil)
		shared := writeFile(t, "consumer,message_id\nbilling,"+importedUUID+"\nmailer,"+mailed)

		for text, words := range map[string][]string{
			"uuid,msg_id\na,b":                     {"line 1", "msg_id", "--column"},
			"uuid,external_id\na,b":                {"line 1", "--column"},
			"event_id,failed_at\na,2025-05-01":     {"line 2", "failed_at", "--ignore"},
			`[{"event_id":"a","state":"pending"}]`: {"object 1", "state", "--where"},
			"event_id\n\\N":                        {"line 2", "not an id"},
		} {
			s.refuses(t, usage, importing(writeFile(t, text)), words...)
		}

		// A doubtful column needs the operator's decision, which --force is not.
		for text, words := range map[string][]string{
			"Handler Name;event_id\nmailer;a":                {"line 2", "Handler Name"},
			"topic,event_id\norders,1\nrefunds,2":            {"line 2", "topic"},
			"event_id,status\n1,0\n2,1":                      {"line 2", "status"},
			"event_id,StatusName\n1,Failed":                  {"line 2", "StatusName"},
			"event_id,status\n1,pending\n2,pending":          {"line 2", "status"},
			"event_id,\n1,failed":                            {"line 2", `"2"`},
			"event_id\tprocessed_at\n1\t2025-05-01\n2\t\\N":  {"line 3", "processed_at"},
			"event_id,processed_at\n1,2025-05-01\n2,":        {"line 3", "processed_at"},
			"event_id,processed\n1,2025-05-01\n2,0001-01-01": {"line 3", "processed"},
		} {
			s.refuses(t, usage, importing(writeFile(t, text), "--force"), append(words, "--where", "--ignore")...)
			s.refuses(t, usage, importing(writeFile(t, text), "--column=event_id"), words...)
			s.run(t, done, importing(writeFile(t, text), "--ignore", strings.Trim(words[1], `"`), "--dry-run")...)
		}

		for _, date := range []string{"2025-05-01 12:00:00.0001+00", "01.05.2025 12:00", "5/1/25", "May 1 2025", "1746100800"} {
			out, _ := s.run(t, done, importing(writeFile(t, "event_id,processed_at\n"+importedUUID+","+date), "--dry-run")...)
			require.Contains(t, out, "1 ids are valid")
		}

		wide := writeFile(t, "id,event_id,consumer,status,payload,at\n1,a,billing,done,secret,2025-05-01 12:00:00+00\n2,b,billing,new,secret,")
		billing := importing(wide, "--column=event_id", "--where=consumer=billing", "--dry-run")

		s.refuses(t, usage, billing, `["id" "status" "payload"]`)

		out, _ := s.run(t, done, append(billing, "--where=status=done", "--ignore=id,payload")...)
		require.Contains(t, out, "stored:\n  a\n1 ids are valid")

		s.refuses(t, usage, importing(shared), "line 2", "consumer", "--where")
		s.refuses(t, usage, importing(shared, "--where=handler=billing"), "no header")
		s.refuses(t, usage, importing(writeFile(t, `[{"event_id":"a"},{"event_id":"b","status":"done"}]`), "--where=status=done"),
			`object 1: it has the fields ["event_id"], but --where needs "status"`)
		s.refuses(t, negative, importing(shared, "--where=consumer=Billing"), "none of the 2 rows")
		require.Equal(t, "output", s.imports(t, importing(shared, "--where=consumer=billing")...),
			"1 ids imported, 0 already on record\n1 rows do not match --where; they have values such as [\"mailer\"]\n")

		_, warning := s.run(t, done, importing(writeFile(t, "consumer,event_id\nbilling,"+importedUUID+"\nBILLING,b"), "--where=consumer=billing")...)
		requireLine(t, warning, "warning", "BILLING")

		for _, table := range []string{
			" consumer | msg_id\n----------+--------\n billing  | " + importedUUID + "\n(1 row)\n\n",
			"+----+\n| event_id |\n+----+\n| " + importedUUID + " |\n+----+\n1 row in set (0.00 sec)\n",
		} {
			requireLine(t, s.imports(t, importing(writeFile(t, table), "--ignore=consumer")...), "0 ids imported, 1 already")
		}

		require.Equal(t, "skips its own event", s.skips(t, importedUUID), true)
		require.Equal(t, "skips the mailer's event", s.skips(t, mailed), false)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "before the service has run", func(t *testing.T, db *testdb.DB) {
		s := &importTarget{station: newStation(t, db)}

		s.refuses(t, negative, importing(writeFile(t, `\x`+importedHex)), "binary")

		_, warning := s.run(t, done, importing(writeFile(t, upper))...)
		requireLine(t, warning, "warning", "unchecked")
	})
}

func TestTheAdviceForAnUnclearColumnLeavesFailedEventsOut(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "import", func(t *testing.T, db *testdb.DB) {
		const failed = "1d2e6679-7425-40de-944b-e07fc1f900bb"

		s := startImportTarget(t, db, nil)
		file := writeFile(t, "id,event_id,status\n1,"+importedUUID+",done\n2,"+failed+",failed\n")

		s.refuses(t, usage, importing(file), "--column", "--where")
		s.refuses(t, usage, importing(file, "--column=event_id"), "status", "--where", "--ignore")
		s.run(t, done, importing(file, "--column=event_id", "--where=status=done", "--ignore=id")...)
		require.Equal(t, "the finished event is skipped", s.skips(t, importedUUID), true)
		require.Equal(t, "the failed event is skipped", s.skips(t, failed), false)
	})
}
