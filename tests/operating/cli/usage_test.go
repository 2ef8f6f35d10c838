package cli_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestBadInput(t *testing.T) {
	t.Parallel()
	engines := []testdb.Engine{testdb.SQLite, testdb.PGX}
	if running.SamplesEngines() { // nearly all of it is noticed before the database is asked
		engines = engines[:1]
	}
	testdb.ForEach(t, engines, "causes an error of one line that names it, and changes nothing", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		for _, test := range []struct {
			args []string
			word string
		}{
			{[]string{"nonsense"}, "nonsense"},
			{[]string{"archive", "nonsense"}, "nonsense"},
			{[]string{"archive"}, "search"},
			{[]string{"help", "nonsense"}, "nonsense"},
			{[]string{"status", "--nonsense"}, "--nonsense"},
			{[]string{"status", "--fail-if-stale=soon"}, "fail-if-stale"},
			{[]string{"status", "extra"}, "extra"},
			{[]string{"show"}, "1 arg"},
			{[]string{"dead", "--limit=-1"}, "--limit"},
			{[]string{"requeue"}, "select events"},
			{[]string{"retry"}, "select events"},
			{[]string{"retry", ""}, "empty"},
			{[]string{"requeue", "--all", "--limit=0", "--yes"}, "--limit"},
			{[]string{"discard", "--all", "--payload=", "--yes"}, "--payload"},
			{[]string{"console", "--allow=everything"}, "--allow"},
			{[]string{"requeue", "--all", "00000000-0000-0000-0000-000000000001"}, "select events"},
			{[]string{"discard", "--consumer=", "--error=customer", "--yes"}, "--consumer"}, // "$CONSUMER" was not set
			{[]string{"retry", "--consumer=", "--error=customer"}, "--consumer"},
			{[]string{"discard", "--error=customer", "--newer-than=0s", "--yes"}, "--newer-than"},
			{[]string{"discard", "--older-than=-1h", "--yes"}, "--older-than"},
			{[]string{"forget", "e1"}, "--consumer"},
			{[]string{"forget", "e1", "--consumer=c", "--time=noon"}, "--time"},
			{[]string{"purge"}, "--older-than"},
			{[]string{"purge", "--older-than=-1h"}, "--older-than"},
			{[]string{"purge", "--older-than=xd"}, "days"},
			{[]string{"purge", "--older-than=213504d"}, "days"}, // which was 25 minutes
			{[]string{"archive", "export", "nowhere://x", "--older-than=1h"}, "nowhere"},
			{[]string{"archive", "search", "file:///tmp"}, "--id"},
			{[]string{"archive", "search", "file:///tmp", "--from=yesterday"}, "yesterday"},
			{[]string{"schema", "--dialect=oracle"}, "oracle"},
			{[]string{"bench", "--in-flight=0"}, "--in-flight"},
		} {
			out, complaint := s.run(t, usage, test.args...)
			requireLine(t, complaint, test.word)
			require.Equal(t, fmt.Sprint("the output of ", test.args), out, "")
		}

		_, complaint := s.run(t, usage, "archive", "search", "file:///tmp")
		requireLine(t, complaint, "see inbox archive search --help")

		c := s.command("status")
		c.Args[len(c.Args)-1] = "no table"
		_, complaint = run(t, c, usage)
		requireLine(t, complaint, "WithTable")
	})
}

func TestHelpFitsIntoATerminal(t *testing.T) {
	t.Parallel()

	s := &station{DB: &testdb.DB{Schema: "shop"}}
	all, _ := s.run(t, done, "help")
	commands := regexp.MustCompile(`(?m)^  ([a-z]+)  +[A-Z]`).FindAllStringSubmatch(all, -1)

	if len(commands) < 15 {
		t.Fatalf("only %d commands in\n%s", len(commands), all)
	}

	for _, command := range append(commands, []string{"", "archive search"}) {
		out, _ := s.run(t, done, append([]string{"help"}, strings.Fields(command[1])...)...)
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, "https://") && !strings.Contains(line, " ") { // a URL cannot be wrapped
				continue
			}

			if n := utf8.RuneCountInString(line) - 1; n > 80 && command[1] != "completion" { // cobra's own
				t.Errorf("help %s: %q has %d columns", command[1], line, n)
			}
		}
	}
}

func TestTheDatabaseIsFound(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "by flag, file or environment", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		bare := func(args ...string) *exec.Cmd {
			c := exec.Command(binary, append(args, "--table", s.Inbox())...)
			c.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}

			return c
		}

		_, complaint := run(t, bare("status"), usage)
		requireLine(t, complaint, "INBOX_DSN", "--dsn")

		run(t, bare("status", "--dsn", s.dsn()), done)
		run(t, bare("status", "--dsn-file", writeFile(t, s.dsn()+"\n")), done)

		_, complaint = run(t, bare("status", "--dsn-file", "/no/such/file"), usage)
		requireLine(t, complaint, "/no/such/file")
	})

	t.Run("or not, which is told without its password", func(t *testing.T) {
		t.Parallel()

		for _, dsn := range []string{
			"postgres://somebody:hunter2@127.0.0.1:1/shop",
			"host=127.0.0.1 port=1 user=somebody password=hunter2",
			"host=127.0.0.1 port=1 user=somebody password='hunter2'",
			"postgres://somebody:hunter2@127.0.0.1:port/shop",
			"hunter2 nonsense",
		} {
			c := exec.Command(binary, "status")
			c.Env = append(os.Environ(), "INBOX_DSN="+dsn)

			out, err := c.CombinedOutput()
			if err == nil || c.ProcessState.ExitCode() != failed {
				t.Errorf("%q: %v, want exit code %d", dsn, err, failed)
			}

			requireLine(t, string(out), "inbox:")
			require.Lacks(t, string(out), "hunter2")
		}

		c := exec.Command(binary, "status", "--dsn", "sqlite:/no/such/file.db")
		_, complaint := run(t, c, usage)
		requireLine(t, complaint, "/no/such/file.db")
	})
}
