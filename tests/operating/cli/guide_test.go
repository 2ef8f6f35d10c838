package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// section is a section of a page for operators, without its subsections.
type section struct {
	title    string
	commands []string // lines of its shell blocks; a comment is something that people do without a command
	sql      []string // its blocks of SQL
}

var fence = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

func readGuide(t testing.TB) (sections []section) {
	t.Helper()

	var parts []string

	for _, page := range []string{"troubleshooting.md", "operations.md", "replay.md"} {
		text, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", page))
		require.OK(t, err)

		parts = append(parts, regexp.MustCompile(`(?m)^##+ `).Split(string(text), -1)[1:]...)
	}

	for _, part := range parts {
		title, body, _ := strings.Cut(part, "\n")
		s := section{title: title}

		for _, block := range fence.FindAllStringSubmatch(body, -1) {
			switch block[1] {
			case "":
				s.commands = append(s.commands, strings.Split(strings.TrimSpace(block[2]), "\n")...)
			case "sql":
				s.sql = append(s.sql, block[2])
			}
		}

		sections = append(sections, s)
	}

	return sections
}

// TestTheGuide follows the pages for operators: it runs each command exactly as it is written there, in the situation that
// the section is about.
func TestTheGuide(t *testing.T) {
	t.Parallel()

	sections := readGuide(t)

	for title, where := range shownElsewhere {
		file, name, _ := strings.Cut(where, " ")
		text, err := os.ReadFile(filepath.Join("..", "..", "..", file))
		require.OK(t, err)
		require.Contains(t, string(text), "func "+name+"(")

		if !slices.ContainsFunc(sections, func(s section) bool { return s.title == title }) {
			t.Errorf("the guide has no section %q", title)
		}
	}

	for _, s := range sections {
		r, ok := recipes[s.title]
		if !ok {
			if len(s.commands)+len(s.sql) > 0 && shownElsewhere[s.title] == "" {
				t.Errorf("nobody tries what the section %q says", s.title)
			}

			continue
		}

		if r.fullRun && testing.Short() {
			continue
		}

		engines := []testdb.Engine{testdb.PGX, testdb.SQLite}
		if r.postgres {
			engines = engines[:1]
		}

		testdb.ForEach(t, engines, s.title, func(t *testing.T, db *testdb.DB) {
			on := r.happened(t, db)
			on.bucket = "file://" + t.TempDir()

			if r.archived != nil {
				r.archived(t, on)
			}

			on.follow(t, s.commands, r.told)

			for _, statements := range s.sql {
				conn, err := db.Conn(t.Context())
				require.OK(t, err)
				_, err = conn.ExecContext(t.Context(), "SET search_path = "+db.Schema)
				require.OK(t, err)
				_, err = conn.ExecContext(t.Context(), statements)
				require.OK(t, err)
				require.OK(t, conn.Close())
			}

			if r.after != nil {
				r.after(t, on)
			}
		})
	}
}

// looking matches commands that only read. They may be repeated until they print what is expected.
var looking = regexp.MustCompile(`^inbox (status|stale|dead|show|partitions) `)

// follow runs commands as they are written in the guide. Each must print the words in told.
func (s *scene) follow(t testing.TB, lines, told []string) {
	t.Helper()

	for _, line := range lines {
		if strings.HasPrefix(line, "#") {
			s.meanwhile(t)

			continue
		}

		if len(told) == 0 {
			t.Fatalf("nobody knows what %q should tell", line)
		}

		want := strings.ReplaceAll(told[0], "KEY", s.key)
		out := s.shell(t, line)

		if looking.MatchString(line) {
			require.Eventually(t, line+" tells "+want, func() bool {
				if !strings.Contains(out, want) {
					out = s.shell(t, line)
				}

				return strings.Contains(out, want)
			})
		}

		require.Contains(t, out, want)
		requireFits(t, out, line)

		told = told[1:]
	}

	require.Equal(t, "told, but not asked for", len(told), 0)
}

// requireFits fails unless a table fits into 80 columns. Descriptions of a single event are text, and may be longer.
func requireFits(t testing.TB, out, line string) {
	t.Helper()

	for row := range strings.Lines(out) {
		if n := utf8.RuneCountInString(strings.TrimRight(row, "\n")); n > 80 && looking.MatchString(line) && !strings.HasPrefix(line, "inbox show") &&
			!strings.Contains(row, " fails: ") && !strings.Contains(row, ": refused: ") &&
			!strings.HasPrefix(row, "    inbox: ") { // a pipe gets an error in one line
			t.Errorf("%s: %q has %d columns", line, row, n)
		}
	}
}

// shell runs a line in a shell, as somebody does who has copied it, and returns its output.
func (s *scene) shell(t testing.TB, line string) string {
	t.Helper()

	c := exec.Command("sh", "-ec", strings.NewReplacer("KEY", s.key, "EVENT-ID", "e1", "CONSUMER", "billing", "BUCKET", s.bucket).Replace(line))
	c.Env = append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"),
		"INBOX_DSN="+s.dsn(), "INBOX_TABLE="+s.Inbox(), "INBOX_NEW_DSN="+s.moved)
	out, _ := c.CombinedOutput()

	if code := c.ProcessState.ExitCode(); code != done && code != negative {
		t.Fatalf("%s: exit code %d\n%s", line, code, out)
	}

	return string(out)
}

var inlineCommand = regexp.MustCompile("`(inbox [a-z][^`\n]*)`")

// TestCommandsInTheChapters checks the syntax of every command in the chapters and in the alerts' texts.
func TestCommandsInTheChapters(t *testing.T) {
	t.Parallel()

	files, err := filepath.Glob(filepath.Join("..", "..", "..", "docs", "*.md"))
	require.OK(t, err)

	commands := make(map[string]string)

	for _, file := range append(files, filepath.Join("..", "..", "..", "metrics", "alerts", "rules.yml")) {
		text, err := os.ReadFile(file)
		require.OK(t, err)

		for _, match := range inlineCommand.FindAllStringSubmatch(string(text), -1) {
			commands[match[1]] = file
		}
	}

	if len(commands) < 20 {
		t.Errorf("only %d were found", len(commands))
	}

	for command, file := range commands {
		words, err := exec.Command("sh", "-ec", `inbox() { printf '%s\n' "$@"; }; `+command+" --help").Output()
		if err != nil {
			t.Fatalf("%s has %q: %v", file, command, err)
		}

		if out, _ := run(t, exec.Command(binary, strings.Split(strings.TrimSpace(string(words)), "\n")...), done); !strings.Contains(out, "Usage:") {
			t.Errorf("%s has %q: %s", file, command, out)
		}
	}
}
