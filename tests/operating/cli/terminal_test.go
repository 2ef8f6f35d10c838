package cli_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"github.com/creack/pty"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// screen is what a program has written to a terminal.
type screen struct {
	mu       sync.Mutex
	text     bytes.Buffer
	keyboard io.Writer
}

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.text.Write(p)
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.text.String()
}

// onTerminal starts a command on a terminal.
func onTerminal(t testing.TB, c *exec.Cmd) *screen {
	t.Helper()

	terminal, err := pty.StartWithSize(c, &pty.Winsize{Rows: 24, Cols: 80})
	require.OK(t, err)

	s := &screen{keyboard: terminal}
	read := make(chan struct{})

	go func() {
		defer close(read)

		_, _ = io.Copy(s, terminal) // returns an error when the program ends
	}()

	t.Cleanup(func() {
		_ = c.Process.Kill()
		<-read
		require.OK(t, terminal.Close())
	})

	return s
}

func TestOnATerminal(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "status --watch refreshes the screen until Ctrl-C", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		c := s.command("status", "--watch=20ms")
		shown := onTerminal(t, c)
		require.Eventually(t, "it draws", func() bool { return strings.Count(shown.String(), "\x1b[2J") > 2 })
		s.bury(t, "e1")
		require.Eventually(t, "it shows what is new", func() bool { return strings.Contains(shown.String(), "billing") })
		require.OK(t, c.Process.Signal(os.Interrupt))

		_ = c.Wait()
		require.Equal(t, "exit code", c.ProcessState.ExitCode(), interrupted)
	})
	testdb.ForEach(t, pgxAndSQLite, "control characters in messages are not sent to the terminal", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1\x1b]0;title\a")

		c := s.command("show", keyOf("e1\x1b]0;title\a"), "--payload")
		shown := onTerminal(t, c)
		require.OK(t, c.Wait())
		require.Eventually(t, "it is there", func() bool { return strings.Contains(shown.String(), "secret payload") })
		require.Lacks(t, shown.String(), "\x1b")
	})
	testdb.ForEach(t, pgxAndSQLite, "long commands show their progress, and tables fit the screen", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.multiply(t, 1000)

		c := s.command("dead", "--limit=3")
		shown := onTerminal(t, c)
		require.OK(t, c.Wait())
		require.Eventually(t, "it is there", func() bool { return strings.Contains(shown.String(), "there are more") })

		for line := range strings.Lines(shown.String()) {
			if n := utf8.RuneCountInString(strings.TrimRight(line, "\r\n")); n > 80 {
				t.Errorf("%q has %d columns", line, n)
			}
		}

		c = s.command("discard", "--all", "--yes")
		shown = onTerminal(t, c)
		require.OK(t, c.Wait())
		require.Eventually(t, "it is there", func() bool { return strings.Contains(shown.String(), "1001 discarded") })
		require.Contains(t, shown.String(), "of 1001 discarded, ", "/s, ", " left")

		c = s.command("forget", "--consumer=billing", "--all")
		shown = onTerminal(t, c)
		require.ErrorNames(t, c.Wait(), "exit status 1")
		require.Eventually(t, "it is there", func() bool { return strings.Contains(shown.String(), "1001 given up or erased") })
		require.Contains(t, shown.String(), " counted, ", "/s")

		c = s.command("purge", "--older-than=0s", "--yes", "--yes")
		shown = onTerminal(t, c)
		require.OK(t, c.Wait())
		require.Eventually(t, "it is there", func() bool { return strings.Contains(shown.String(), "1001 purged in") })
		require.Contains(t, shown.String(), " purged, ", "/s")
	})
}

// multiply copies a dead letter until there are n.
func (s *station) multiply(t testing.TB, n int) {
	t.Helper()
	s.bury(t, "e1")

	numbers, key := fmt.Sprintf("generate_series(1, %d) AS n", n), "('80000000-0000-0000-0000-' || lpad(n::text, 12, '0'))::uuid"
	if s.Engine.Dialect == inbox.SQLite {
		numbers = fmt.Sprintf("(WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < %d) SELECT n FROM r)", n)
		key = "unhex('80000000000000000000' || printf('%012d', n))"
	}

	s.Exec(t, "INSERT INTO "+s.Table("inbox")+" (key, consumer, source, event_id, event_type) SELECT "+key+
		", consumer, source, event_id, '' FROM "+s.Table("inbox")+", "+numbers)
	s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+" (key, queue, attempts, dead_at, last_error, message) SELECT "+key+
		", queue, 1, dead_at, last_error, message FROM "+s.Table("inbox_payloads")+", "+numbers)
}

func TestInterrupted(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "an interrupted decision has changed each dead letter completely or not at all", func(t *testing.T, db *testdb.DB) {
		const letters = 5001

		s := newStation(t, db)
		s.multiply(t, letters-1)

		left := func() int { return s.Count(t, "inbox_payloads") }

		interrupt(t, s.command("discard", "--all", "--yes"), func() bool { return left() < letters })

		// In one statement each, since the server may still commit what it was told last.
		require.Equal(t, "processed, and left", s.Int(t, "SELECT (SELECT count(*) FROM "+s.Table("inbox")+
			" WHERE processed_at IS NOT NULL) + (SELECT count(*) FROM "+s.Table("inbox_payloads")+" WHERE dead_at IS NOT NULL)"), letters)
		require.Equal(t, "neither", s.Int(t, "SELECT count(*) FROM "+s.Table("inbox_payloads")+" WHERE dead_at IS NULL"), 0)
	})
	testdb.ForEach(t, pgxAndSQLite, "after an interrupted export, each event is in the table or in the bucket", func(t *testing.T, db *testdb.DB) {
		const events = 5001

		s := newStation(t, db)
		s.multiply(t, events-1)
		s.run(t, done, "discard", "--all", "--yes")

		left := func() int { return s.Count(t, "inbox") }
		bucket := "file://" + t.TempDir()
		c := s.command("archive", "export", bucket, "--older-than=0s", "--yes")
		interrupt(t, c, func() bool { return left() < events })

		out, _ := s.run(t, done, "archive", "search", bucket, "--consumer=billing", "--json")
		if archived, left := strings.Count(out, "\n"), left(); archived < events-left {
			t.Errorf("%d are archived and %d are left of %d", archived, left, events)
		}
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "an interrupted migration tells what it was doing", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		db.Hold(t, "LOCK TABLE ONLY "+s.Table("inbox")+" IN SHARE UPDATE EXCLUSIVE MODE")

		var complaint bytes.Buffer

		c := s.command("migrate", "--partitioning=24h")
		c.Stderr = &complaint
		interrupt(t, c, func() bool {
			return s.Int(t, "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = $1::regclass", s.Table("inbox")) > 0
		})
		requireLine(t, complaint.String(), "migrating", "LOCK TABLE")
	})
	testdb.ForEach(t, pgxAndSQLite, "an interrupted bench removes its tables", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		interrupt(t, s.command("bench", "--duration=1m", "--in-flight=2"), func() bool { return s.benchTables(t) > 0 })
		require.Equal(t, "tables of the bench", s.benchTables(t), 0)
	})
}

// interrupt starts a command, and presses Ctrl-C once begun returns true.
func interrupt(t testing.TB, c *exec.Cmd, begun func() bool) {
	t.Helper()

	require.OK(t, c.Start())
	require.Eventually(t, "it has begun", begun)
	require.OK(t, c.Process.Signal(os.Interrupt))

	_ = c.Wait()
	if code := c.ProcessState.ExitCode(); code != interrupted && code != done {
		t.Errorf("%s: exit code %d", c.Args[1], code)
	}
}

func TestOutputIntoAClosedPipe(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "ends it", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.multiply(t, 2000)

		c := s.command("dead", "--limit=0", "--json")
		stdout, err := c.StdoutPipe()
		require.OK(t, err)

		var complaint bytes.Buffer

		c.Stderr = &complaint
		require.OK(t, c.Start())

		line, err := bufio.NewReader(stdout).ReadString('\n')
		require.OK(t, err)
		require.OK(t, stdout.Close())

		object(t, line)

		if err := c.Wait(); err == nil {
			t.Error("exit code 0")
		}

		requireLine(t, complaint.String(), "pipe was closed")
	})
	testdb.ForEach(t, pgxAndSQLite, "does not prevent it from cleaning up", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		reader, writer, err := os.Pipe()
		require.OK(t, err)
		require.OK(t, reader.Close())

		var complaint bytes.Buffer

		c := s.command("bench", "--duration=1ms", "--in-flight=1")
		c.Stdout, c.Stderr = writer, &complaint
		_ = c.Run()

		require.OK(t, writer.Close())
		require.Equal(t, "exit code", c.ProcessState.ExitCode(), negative)
		requireLine(t, complaint.String(), "pipe was closed")
		require.Equal(t, "tables of the bench", s.benchTables(t), 0)
	})
}

// A service that looks at exit codes must learn that the database is away.
func TestAConnectionThatBreaksIsAFailure(t *testing.T) {
	t.Parallel()

	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.OK(t, err)
	t.Cleanup(func() { _ = server.Close() })

	go func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}

			// PostgreSQL asks for the password twice, and is gone. The second answer finds a broken pipe, unless the first was faster.
			_, _ = conn.Read(make([]byte, 4096))
			_, _ = conn.Write([]byte("R\x00\x00\x00\x08\x00\x00\x00\x03R\x00\x00\x00\x08\x00\x00\x00\x03"))
			_ = conn.Close()
		}
	}()

	c := exec.Command(binary, "status")
	c.Env = append(os.Environ(), "INBOX_DSN=postgres://user:password@"+server.Addr().String()+"/shop?sslmode=disable")
	_, complaint := run(t, c, failed)
	requireLine(t, complaint, "failed to connect")
}
