package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOperatorsRemedies(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "a search with delimiters spares another person's event", func(t *testing.T, db *testdb.DB) {
		s := withNothing(t, db)
		s.deliver(t, `"ann@example.com"`) // the payload contains the id
		s.deliver(t, `"joann@example.com"`)

		ann := keyOf(`"ann@example.com"`)
		joann := keyOf(`"joann@example.com"`)

		requireHas(t, s.shell(t, "inbox search ann@example.com"), joann)
		requireHas(t, s.shell(t, `inbox search '"ann@example.com"'`), ann)
		requireHas(t, s.shell(t, `inbox search '"ann@example.com"' --json | inbox erase - --yes`), "1 erased")
		requireHas(t, s.shell(t, "inbox show "+joann+" --payload"), `payload of "joann@`)
		require.Equal(t, "dead letters", len(testdb.Dead(t, s.ib)), 1)
	})

	testdb.ForEach(t, pgxAndSQLite, "a copy fills a new table in the same database", func(t *testing.T, db *testdb.DB) {
		s := withOldEvent(t, db)
		s.broken = true
		s.deliver(t, "e2")
		s.moved = s.dsn()
		table := s.Table("renamed")

		s.shell(t, "inbox migrate --table "+table)
		s.shell(t, "INBOX_NEW_TABLE="+table+" inbox copy")
		s.shell(t, "INBOX_NEW_TABLE="+table+" inbox copy --stopped")
		requireHas(t, s.shell(t, "inbox show KEY --table "+table), "processed")
		requireHas(t, s.shell(t, "inbox dead --table "+table), keyOf("e2"))
	})

	testdb.ForEach(t, pgxAndSQLite, "the cron job needs no DSN or path in its environment", func(t *testing.T, db *testdb.DB) {
		s := withDeadLetters(t, db)
		file := filepath.Join(t.TempDir(), "dsn")
		require.OK(t, os.WriteFile(file, []byte(s.dsn()+"\n"), 0o600))

		page, err := os.ReadFile("../../../docs/command-line.md")
		require.OK(t, err)

		_, job, _ := strings.Cut(string(page), "* * * * ")
		job, _, _ = strings.Cut(job, "\n")
		job = strings.NewReplacer("/usr/local/bin/inbox", binary, "/etc/inbox.dsn", `"$FILE"`).Replace(job)

		c := exec.Command("sh", "-c", job)
		c.Env = []string{"INBOX_TABLE=" + s.Inbox(), "FILE=" + file}
		mail, _ := c.CombinedOutput()

		require.Equal(t, "exit code", c.ProcessState.ExitCode(), negative)
		requireHas(t, string(mail), "dead letter")
	})
}
