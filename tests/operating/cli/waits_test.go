package cli_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// shortPatience replaces the tools' 10 s.
const shortPatience = 200 * time.Millisecond

// startedCommand is a command that runs in the background.
type startedCommand struct {
	out, err running.Output
	code     chan int
}

func (s *station) startCommand(t *testing.T, patience time.Duration, line string) *startedCommand {
	c := s.command(strings.Fields(line)...)
	started := &startedCommand{code: make(chan int, 1)}
	ctx := timing.WithPatience(t.Context(), patience)

	go func() {
		started.code <- cli.Run(ctx, c.Args[1:], getenvOf(c), strings.NewReader("e9\n"), &started.out, &started.err)
	}()

	return started
}

// giveUp runs a check that must fail with this cause. On a busy machine, a short patience makes a healthy server look
// frozen, so giveUp repeats the check with more patience.
func (s *station) giveUp(t *testing.T, line, cause string) (stdout string) {
	for patience := shortPatience; ; patience *= 3 {
		c := s.startCommand(t, patience, line)
		require.Equal(t, "exit code of "+line, require.Await(t, line, c.code), failed)

		_, complaint, _ := strings.Cut(c.err.End(), "inbox: the check is incomplete")
		if strings.Contains(complaint, cause) || patience > 2*time.Second {
			requireLine(t, complaint, cause)

			return c.out.End()
		}
	}
}

// withoutWAL returns another SQLite database, in which readers and writers block each other.
func withoutWAL(t *testing.T, db *testdb.DB) *testdb.DB {
	dsn := strings.NewReplacer("test.db", "journal.db", "_pragma=journal_mode(wal)&", "").Replace(db.DSN)

	return testdb.Reopen(t, db.Engine, dsn, db.Schema)
}

// lockTables keeps all other connections from reading the tables.
func lockTables(t *testing.T, db *testdb.DB, tables ...string) (unlock func()) {
	var names []string
	for _, table := range tables {
		names = append(names, db.Table(table))
	}

	begin, end := "BEGIN EXCLUSIVE", "ROLLBACK"

	switch db.Engine.Dialect {
	case inbox.Postgres:
		begin = "BEGIN; LOCK TABLE " + strings.Join(names, ", ")
	case inbox.MySQL:
		begin, end = "LOCK TABLES "+strings.Join(names, " WRITE, ")+" WRITE", "UNLOCK TABLES"
	}

	conn, err := db.Conn(t.Context())
	require.OK(t, err)

	_, err = conn.ExecContext(t.Context(), begin)
	require.OK(t, err)

	unlock = sync.OnceFunc(func() {
		_, err := conn.ExecContext(context.WithoutCancel(t.Context()), end)
		require.OK(t, err)
		require.OK(t, conn.Close())
	})
	t.Cleanup(unlock)

	return unlock
}

// incident is a database that stops answering when begin is called.
type incident struct {
	*station
	cause string
	begin func() (end func())
}

func forEachIncident(t *testing.T, lockable []testdb.Engine, test func(t *testing.T, i incident)) {
	testdb.ForEach(t, lockable, "on locked tables", func(t *testing.T, db *testdb.DB) {
		if db.Engine.Dialect == inbox.SQLite {
			db = withoutWAL(t, db)
		}

		test(t, incident{newStation(t, db), "is locked", func() func() {
			return lockTables(t, db, "inbox", "inbox_payloads", "inbox_outputs", "inbox_upkeep", "inbox_migrations")
		}})
	})
	testdb.ForEach(t, pgxAndMySQL, "on a frozen server", func(t *testing.T, db *testdb.DB) {
		remote, line := db.ThroughWire(t)

		test(t, incident{newStation(t, remote), "server does not answer", func() func() {
			line.Hush()
			t.Cleanup(line.Speak)

			return line.Speak
		}})
	})
}

var pgxAndMySQL = []testdb.Engine{testdb.PGX, testdb.MySQL}

func TestChecksEndAndNameTheCause(t *testing.T) {
	t.Parallel()
	forEachIncident(t, allDialects, func(t *testing.T, i incident) {
		i.begin()

		for _, line := range []string{"status --fail-if-stale=10m", "doctor", "stale"} {
			i.giveUp(t, line, i.cause)
		}
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "and doctor keeps its findings", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.Exec(t, "ALTER TABLE "+s.Table("inbox_steps")+" ENABLE ROW LEVEL SECURITY")

		s.Hold(t, "CREATE INDEX ON "+s.Table("inbox_payloads")+" (attempts)") // blocks only writers, until the test ends
		require.Contains(t, s.giveUp(t, "doctor", `inbox_payloads" is locked`), "row-level security")
	})
}

func TestOtherCommandsSayWhyTheyWait(t *testing.T) {
	t.Parallel()
	forEachIncident(t, allDialects, func(t *testing.T, i incident) {
		lines := []string{
			"dead", "requeue e1", "purge --older-than=30d", "migrate", "unpublished", "given-up", "search text",
			"show e1", "retry --all", "discard e1", "cancel e1", "erase e1 --yes", "pause billing", "resume billing",
			"forget e1 --consumer=billing --source=orders --yes", "mark billing retired", "partitions", "copy",
			"edit e1 --replace=a --with=b", "import - --consumer=billing --source=orders", "console --listen=nowhere",
			"archive export --older-than=30d file://" + t.TempDir(),
		}

		for _, group := range running.Some(slices.Collect(slices.Chunk(lines, 4))...) {
			end := i.begin()

			started := make(map[string]*startedCommand)
			for _, line := range group {
				started[line] = i.startCommand(t, 3*shortPatience, line)
			}

			for line, c := range started {
				require.Eventually(t, line+" names the cause", func() bool { return strings.Contains(c.err.End(), i.cause) })
			}

			end()

			for line, c := range started {
				if require.Await(t, line, c.code) == failed {
					t.Errorf("%s has not continued: %s", line, c.err.End())
				}
			}
		}
	})
}

func TestALockedLedgerDelaysNoCommandThatDoesNotReadIt(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "such as an empty listing", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		lockTables(t, db, "inbox")

		c := s.startCommand(t, 5*time.Second, "dead")
		require.Equal(t, "exit code", require.Await(t, "the end", c.code), negative)
		require.Lacks(t, c.err.End(), "is locked")
	})
}

func TestShowWaitsForALockedLedger(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "instead of answering no", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.pileUp(t, pile{count: 1, received: 2020, due: 2020})
		unlock := lockTables(t, db, "inbox")

		c := s.startCommand(t, 4*time.Second, "show 0") // longer than the search's own limit
		require.Eventually(t, "a line", func() bool { return c.err.End() != "" })
		unlock()
		require.Equal(t, "exit code", require.Await(t, "the end", c.code), 0)
	})
}

func TestShowFindsAnyOfManyConsumers(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	s.pileUp(t, pile{count: 150, received: 2020, due: 2020})
	s.Exec(t, "UPDATE "+s.Table("inbox")+" SET consumer = event_id, event_id = 'e1'")

	for _, consumer := range []string{"0", "99", "149"} {
		c := s.startCommand(t, time.Minute, "show e1 --consumer="+consumer)
		require.Equal(t, "exit code for consumer "+consumer, require.Await(t, "the end", c.code), 0)
	}
}

func TestTheConsoleAnswers(t *testing.T) {
	t.Parallel()
	forEachIncident(t, pgxAndMySQL, func(t *testing.T, i incident) {
		pages := i.pages(t, console.WithAuthorize(anybody), console.WithAuthorizeEdit(anybody),
			console.WithAuthorizeCancel(anybody), console.WithAuthorizeErase(anybody))

		i.begin()

		form := "consumer=billing&payload=a&key=" + keyOf("e1") + "&keys=" + keyOf("e1") + "&id=" + keyOf("e1")
		ctx := timing.WithPatience(t.Context(), 10*time.Millisecond)

		for method, names := range map[string]string{
			http.MethodGet:  "./ consumer dead events event search blocked unpublished edit processes upkeep",
			http.MethodPost: "requeue discard pause resume retire scale-to-zero unmark requeue-edited cancel erase",
		} {
			for name := range strings.FieldsSeq(names) {
				r := httptest.NewRequestWithContext(ctx, method, "/"+name+"?"+form, strings.NewReader(form))
				r.Header.Set("Content-Type", "application/x-www-form-urlencoded")

				answer := running.Go(func() string {
					w := httptest.NewRecorder()
					pages.ServeHTTP(w, r)

					return w.Body.String()
				})

				require.Contains(t, require.Await(t, name, answer), "database has not answered")
			}
		}
	})
}

func TestACopyWithinOneFileNeedsWAL(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	s := newStation(t, withoutWAL(t, db))
	s.process(t, "e1")

	copyTo := func(dsn string, wantCode int) string {
		migrate := s.command("migrate", "--dsn", dsn)
		migrate.Args = append(migrate.Args, "--table=renamed")
		run(t, migrate, done)

		c := s.command("copy")
		c.Env = append(c.Env, "INBOX_NEW_DSN="+dsn, "INBOX_NEW_TABLE=renamed")
		out, complaint := run(t, c, wantCode)

		return out + complaint
	}

	const remedy = "_pragma=journal_mode(wal)"

	requireLine(t, copyTo(strings.Replace(s.dsn(), "journal.db", "./journal.db", 1), failed), remedy)
	requireLine(t, copyTo(strings.Replace(s.dsn(), "journal.db", "other.db", 1), done), "1 processed")
	requireLine(t, copyTo(s.dsn()+"&"+remedy, done), "1 processed")
}
