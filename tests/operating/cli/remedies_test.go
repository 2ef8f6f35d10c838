package cli_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOperatorsRemedies(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "a search with delimiters spares another person's event", func(t *testing.T, db *testdb.DB) {
		s := withNothing(t, db)
		s.bury(t, `"ann@example.com"`) // the payload contains the id
		s.bury(t, `"joann@example.com"`)

		ann := keyOf(`"ann@example.com"`)
		joann := keyOf(`"joann@example.com"`)

		require.Contains(t, s.shell(t, "inbox search ann@example.com"), joann)
		require.Contains(t, s.shell(t, `inbox search '"ann@example.com"'`), ann)
		require.Contains(t, s.shell(t, `inbox search '"ann@example.com"' --json | inbox erase - --yes`), "1 erased")
		require.Contains(t, s.shell(t, "inbox show "+joann+" --payload"), `payload of "joann@`)
		require.Equal(t, "dead letters", len(testdb.Dead(t, s.ib)), 1)
	})

	testdb.ForEach(t, pgxAndSQLite, "a copy fills a new table in the same database", func(t *testing.T, db *testdb.DB) {
		s := withOldEvent(t, db)
		s.bury(t, "e2")
		s.moved = s.dsn()
		table := s.Table("renamed")

		s.shell(t, "inbox migrate --table "+table)
		s.shell(t, "INBOX_NEW_TABLE="+table+" inbox copy")
		s.shell(t, "INBOX_NEW_TABLE="+table+" inbox copy --stopped")
		require.Contains(t, s.shell(t, "inbox show KEY --table "+table), "processed")
		require.Contains(t, s.shell(t, "inbox dead --table "+table), keyOf("e2"))
	})

	testdb.ForEach(t, pgxAndSQLite, "the cron job needs no DSN or path in its environment", func(t *testing.T, db *testdb.DB) {
		s := withDeadLetters(t, db)
		file := writeFile(t, s.dsn()+"\n")

		page, err := os.ReadFile("../../../docs/tools.md")
		require.OK(t, err)

		_, job, _ := strings.Cut(string(page), "* * * * ")
		job, _, _ = strings.Cut(job, "\n")
		job = strings.NewReplacer("/usr/local/bin/inbox", binary, "/etc/inbox.dsn", `"$FILE"`).Replace(job)

		c := exec.Command("sh", "-c", job)
		c.Env = []string{"INBOX_TABLE=" + s.Inbox(), "FILE=" + file}
		mail, _ := c.CombinedOutput()

		require.Equal(t, "exit code", c.ProcessState.ExitCode(), negative)
		require.Contains(t, string(mail), "dead letter")
	})
}

func TestDrainingTheInbox(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "lists a delayed message, and runs it early", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Poll", 100*time.Millisecond)

		s := withNothing(t, db)
		broker := fixture.Serve(t, s.ib, func(*message.Message) error { return nil })

		msg := message.NewMessage("e1", nil)
		delay.Message(msg, delay.For(24*time.Hour))
		broker.Deliver(t, msg)

		require.Contains(t, s.shell(t, "inbox stale --older-than 0s"), s.key)
		require.Contains(t, s.shell(t, "inbox retry KEY"), "1 retried")
		db.AwaitEmptyQueue(t)
		require.Contains(t, s.shell(t, "inbox show KEY"), "state         processed")
	})
}

func TestForgettingAnEventWithItsOwnTime(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "needs --time, and lets it run again", func(t *testing.T, db *testdb.DB) {
		at := time.Now().Truncate(time.Second)
		s := newStation(t, db, inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return at, true }))

		calls := 0
		count := func(*message.Message) ([]*message.Message, error) {
			calls++

			return nil, nil
		}

		s.handle(t, "e1", count)

		const forget = "forget e1 --consumer billing --source orders --yes"

		s.run(t, negative, strings.Fields(forget)...)
		s.run(t, done, strings.Fields(forget+" --time "+at.Format(time.RFC3339))...)

		s.handle(t, "e1", count)
		require.Equal(t, "calls", calls, 2)
	})
}

func TestPartitioningAnExistingTable(t *testing.T) {
	t.Parallel()

	postgres := []testdb.Engine{testdb.PGX}
	daily := inbox.WithPartitioning(24 * time.Hour)

	testdb.ForEach(t, postgres, "works between dropping and recreating a view", func(t *testing.T, db *testdb.DB) {
		s := withOldEvent(t, db)
		view := db.Table("report")
		create := "CREATE VIEW " + view + " AS SELECT event_id FROM " + db.Inbox()

		db.Exec(t, create)
		require.ErrorNames(t, db.NewUnmigrated(t, daily).Migrate(t.Context()), "drop it first")

		db.Exec(t, "DROP VIEW "+view)
		db.New(t, daily)
		db.Exec(t, create)

		s.process(t, "e2")
		require.Equal(t, "events in the view", db.Int(t, "SELECT count(*) FROM "+view), 2)
	})

	testdb.ForEach(t, postgres, "can get its trigger back, but not its foreign key", func(t *testing.T, db *testdb.DB) {
		s := withOldEvent(t, db)
		audit := db.Table("audit")
		trigger := "CREATE TRIGGER audit AFTER INSERT ON " + db.Inbox() + " FOR EACH ROW EXECUTE FUNCTION " + audit + "()"
		addKey := "ALTER TABLE " + audit + " ADD CONSTRAINT event FOREIGN KEY (key) REFERENCES " + db.Inbox()
		dropKey := "ALTER TABLE " + audit + " DROP CONSTRAINT event"

		db.Exec(t, "CREATE TABLE "+audit+" (key uuid)")
		db.Exec(t, "CREATE FUNCTION "+audit+"() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO "+audit+" VALUES (NEW.key); RETURN NULL; END'")
		db.Exec(t, trigger)
		db.Exec(t, addKey)

		db.Exec(t, "DROP TRIGGER audit ON "+db.Inbox())
		db.Exec(t, dropKey)
		s.run(t, done, "migrate", "--partitioning=24h")
		db.Exec(t, trigger)

		s.process(t, watermill.NewULID())
		partitions := db.Lines(t, "SELECT i.tableoid::regclass::text FROM "+db.Inbox()+" i JOIN "+audit+" USING (key)")
		require.Equal(t, "audited events", len(partitions), 1)

		db.Exec(t, addKey)
		_, err := db.ExecContext(t.Context(), "DROP TABLE "+partitions[0])
		require.ErrorNames(t, err, "depend on it")

		db.Exec(t, dropKey)
		db.Exec(t, "DROP TABLE "+partitions[0])
	})

	testdb.ForEach(t, postgres, "can keep its name in a publication", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		db.Exec(t, "CREATE PUBLICATION "+db.Schema+" FOR TABLE "+db.Inbox())
		t.Cleanup(func() { db.Exec(t, "DROP PUBLICATION "+db.Schema) })

		if db.Int(t, "SHOW server_version_num") < 130000 { // which lacks the setting
			require.ErrorNames(t, db.NewUnmigrated(t, daily).Migrate(t.Context()), "PUBLICATION")

			return
		}

		db.Exec(t, "ALTER PUBLICATION "+db.Schema+" SET (publish_via_partition_root = true)")
		db.New(t, daily)

		published := db.Lines(t, "SELECT DISTINCT tablename FROM pg_publication_tables WHERE pubname = '"+db.Schema+"'")
		require.Equal(t, "published tables", published, []string{"inbox"})
	})
}

func TestTheOwnerOfPartitions(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "needs only CREATE on their schema", func(t *testing.T, db *testdb.DB) {
		role := db.Schema + "_owner"
		db.Exec(t, "CREATE ROLE "+role+"; GRANT USAGE, CREATE ON SCHEMA "+db.Schema+" TO "+role)
		t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+role+" CASCADE; DROP ROLE "+role) })

		owner := testdb.Reopen(t, db.Engine, db.DSN+"&role="+role, db.Schema)
		require.Equal(t, "role", owner.Lines(t, "SELECT current_user"), []string{role})

		s := newStation(t, owner, inbox.WithPartitioning(24*time.Hour), inbox.WithRetention(30*24*time.Hour))
		partitions := "FROM pg_inherits WHERE inhparent = '" + db.Inbox() + "'::regclass"
		all := db.Int(t, "SELECT count(*) "+partitions)
		newest := db.Lines(t, "SELECT max(inhrelid)::regclass::text "+partitions)[0]
		owner.Exec(t, "DROP TABLE "+newest)

		s.serve(t, s.charge)
		require.Eventually(t, "the plugin creates it again", func() bool { return db.Int(t, "SELECT count(*) "+partitions) >= all })
	})
}
