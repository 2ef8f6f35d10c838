package cli_test

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDoctor(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "prints findings with their fixes, and sets the exit code", func(t *testing.T, db *testdb.DB) {
		_, complaint := (&station{DB: db}).run(t, failed, "doctor")
		requireLine(t, complaint, "inbox migrate")

		s := newStation(t, db)
		db.Exec(t, "INSERT INTO "+db.Table("inbox_upkeep")+" (duty, failed_at, last_error) VALUES ('purge', "+nowIn(db)+", 'disk full')")

		text, complaint := s.run(t, negative, "doctor")
		requireLine(t, complaint, "problems found")

		var names []string

		objects, _ := s.run(t, negative, "doctor", "--json")
		for line := range strings.Lines(objects) {
			var f map[string]string
			require.OK(t, json.Unmarshal([]byte(line), &f))

			for _, field := range []string{"name", "problem", "fix"} {
				require.Equal(t, "the text has the "+field, f[field] != "" && strings.Contains(text, f[field]), true)
			}

			names = append(names, f["name"])
		}

		require.Equal(t, "the failing purge is found", slices.Contains(names, "upkeep"), true)

		ignore := "--ignore=" + strings.Join(names, ",")
		text, _ = s.run(t, done, "doctor", ignore)
		requireLine(t, text, "No problems")

		objects, _ = s.run(t, done, "doctor", ignore, "--json")
		require.Equal(t, "JSON without findings", objects, "")
	})
}

// nowIn returns the current time as SQL for the upkeep table.
func nowIn(db *testdb.DB) string {
	if db.Engine.Dialect == inbox.SQLite {
		return "unixepoch() * 1000"
	}

	return "now()"
}

func TestDoctorsHintAtAMissingRetention(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "leaves the exit code at 0 for the README's diff", func(t *testing.T, db *testdb.DB) {
		// The test servers trade durability for speed.
		const unsafeServer = "--ignore=fsync,full_page_writes,synchronous_commit,synchronous,journal_mode," +
			"innodb_doublewrite,innodb_flush_log_at_trx_commit,sync_binlog"

		s := &station{DB: db, ib: db.New(t)}
		orders := s.serveUnderMiddleware(t, func(*message.Message) error { return nil })
		orders.DeliverIDs(t, "e1")

		text, hints := s.run(t, done, "doctor", unsafeServer)
		requireLine(t, text, "No problems")
		requireLine(t, hints, "Hint (retention)", "WithRetention")

		_, hints = s.run(t, done, "doctor", unsafeServer, "--ignore=retention")
		require.Equal(t, "hints", hints, "")
	})
}

func TestDoctorsHintAtAnOutboxsOrder(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "is no problem, and ends with the trigger", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		_, ignore := s.ignoreFindings(t)

		hints := func(ignore string) string {
			_, text := s.run(t, done, "doctor", ignore)

			return text
		}

		inSchema := testdb.Reopen(t, db.Engine, db.DSN+"&search_path="+db.Schema, db.Schema)
		sub, err := wsql.NewSubscriber(wsql.BeginnerFromStdSQL(inSchema.DB), wsql.SubscriberConfig{
			SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{},
		}, nil)
		require.OK(t, err)
		require.OK(t, sub.SubscribeInitialize("outbox"))
		requireLine(t, hints(ignore), "outbox-order", "watermill_outbox", "watermill-sql.md#the-order-of-an-outbox")
		require.Equal(t, "ignored hints", hints(ignore+",outbox-order"), "")

		page, err := os.ReadFile("../../../docs/watermill-sql.md")
		require.OK(t, err)

		_, section, _ := strings.Cut(string(page), "# The order of an outbox\n")
		_, trigger, _ := strings.Cut(section, "```sql\n")
		trigger, _, _ = strings.Cut(trigger, "```")
		inSchema.Exec(t, trigger)
		require.Equal(t, "hints with the trigger", hints(ignore), "")

		require.OK(t, sub.SubscribeInitialize("Second.Topic"))
		inSchema.Exec(t, "ALTER TABLE watermill_outbox DISABLE TRIGGER keep_order")
		requireLine(t, hints(ignore), "outbox-order", "watermill_outbox", "watermill_Second.Topic")
	})
}

func TestDoctorsHintAtRandomIDs(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "is no problem, and ends with the switch", func(t *testing.T, db *testdb.DB) {
		requireHintUntilSwitch(t, newStation(t, db))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "works with partitions", func(t *testing.T, db *testdb.DB) {
		requireHintUntilSwitch(t, newStation(t, db, inbox.WithPartitioning(24*time.Hour)))
	})
}

// ignoreFindings returns the current findings, and the flag that ignores them and the hint at a retention.
func (s *station) ignoreFindings(t *testing.T) (findings []inbox.Finding, flag string) {
	t.Helper()

	findings, err := s.ib.Check(t.Context())
	require.OK(t, err)

	flag = "--ignore=retention"
	for _, f := range findings {
		flag += "," + f.Name
	}

	return findings, flag
}

func requireHintUntilSwitch(t *testing.T, s *station) {
	t.Helper()

	findings, ignore := s.ignoreFindings(t)

	hints := func(ignore string) string {
		objects, text := s.run(t, done, "doctor", "--json", ignore)
		require.Equal(t, "the findings", objects, "")

		return text
	}

	addThousandRecords(t, s.DB, identity.FirstUntimed, "2025-01-01")
	require.Equal(t, "hints for a small table", hints(ignore), "")

	// The doctor estimates the table's size from the density of its highest keys.
	addThousandRecords(t, s.DB, identity.LastKey, "2025-01-02")
	requireLine(t, hints(ignore), "random-ids", "include orders)", "identity.md#time-ordered-ids")
	require.Equal(t, "ignored hints", hints(ignore+",random-ids"), "")

	later, err := s.ib.Check(t.Context())
	require.OK(t, err)
	require.Equal(t, "the library's findings", later, findings)

	addThousandRecords(t, s.DB, identity.FirstKeyAt(time.Now().Add(-time.Minute)), "2025-01-03")
	require.Equal(t, "hints after the switch", hints(ignore), "")
}

// addThousandRecords adds processed events whose keys differ from near only in the last two bytes.
func addThousandRecords(t *testing.T, db *testdb.DB, near identity.Key, day string) {
	t.Helper()

	binaryPrefix := "X"
	if db.Engine.Dialect == inbox.Postgres {
		binaryPrefix = ""
	}

	rows := make([]string, 1000)
	for i := range rows {
		key := fmt.Sprintf("%s'%x%04x'", binaryPrefix, near[:14], i)
		rows[i] = fmt.Sprintf("(%s, '%s', '%s', 'billing', 'orders', '', '')", key, day, day)
	}

	db.Exec(t, "INSERT INTO "+db.Table("inbox")+
		` ("key", received_at, processed_at, consumer, source, event_id, event_type) VALUES `+strings.Join(rows, ", "))
}
