// Package cli_test runs the command line program, in scripts and on a terminal. Most commands run in the test's process.
// For signals, terminals and shells, the test's executable is started as the program, so nothing has to be compiled.
package cli_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "gocloud.dev/blob/fileblob"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// binary is a link to the test's executable. Under that name, the executable is the program.
var binary string

func TestMain(m *testing.M) {
	const name = "inbox"

	process.Main(serviceVariable, runService)

	if filepath.Base(os.Args[0]) == name {
		cli.Main()
	}

	running.SetParallel(6) // they wait for processes

	dir, err := os.MkdirTemp("", "inbox-cli-")
	if err != nil {
		log.Fatal(err)
	}

	self, err := os.Executable()
	if err != nil {
		log.Fatal(err)
	}

	binary = filepath.Join(dir, name)
	if err := os.Symlink(self, binary); err != nil {
		log.Fatal(err)
	}

	code := m.Run()
	_ = os.RemoveAll(dir)

	os.Exit(code)
}

// Exit codes of the program.
const (
	done, negative, usage, failed, interrupted = 0, 1, 2, 3, 130
)

// station is a service with dead letters, and the program's options to reach it.
type station struct {
	*testdb.DB
	ib *inbox.Inbox
}

func newStation(t testing.TB, db *testdb.DB, opts ...inbox.Option) *station {
	t.Helper()

	return &station{DB: db, ib: db.New(t, append([]inbox.Option{
		fixture.Consumer("billing"),
		fixture.Source("orders"),
	}, opts...)...)}
}

func newOrder(id string) *message.Message {
	return message.NewMessage(id, []byte("secret payload of "+id))
}

func succeed(*message.Message) ([]*message.Message, error) { return nil, nil }

// bury makes dead letters of events.
func (s *station) bury(t testing.TB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		testdb.Bury(t, s.ib, "billing", "orders", errors.New("no such customer"), newOrder(id))
	}
}

// process delivers events to a handler that succeeds.
func (s *station) process(t testing.TB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		_, err := s.ib.Middleware(succeed)(newOrder(id))
		require.OK(t, err)
	}
}

// work handles one stored message, which must be due or become so.
func (s *station) work(t testing.TB) {
	t.Helper()

	stored, stop := fixture.Subscribe(t, s.ib, gochannel.NewGoChannel(gochannel.Config{}, nil))
	defer stop()

	msg := <-stored
	_, err := s.ib.Middleware(succeed)(msg)
	require.OK(t, err)
	msg.Ack()
}

// entry returns what is on record about an event of billing.
func (s *station) entry(t testing.TB, id string) inbox.Entry {
	t.Helper()

	return s.entryOf(t, keyIn("billing", id))
}

// entryOf returns the zero value for an unknown key.
func (s *station) entryOf(t testing.TB, key inbox.Key) (found inbox.Entry) {
	t.Helper()

	for _, e := range testdb.Entries(t, s.ib, inbox.Filter{Keys: []inbox.Key{key}}) {
		found = e
	}

	return found
}

func keyIn(consumer, id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: consumer, Source: "orders", ID: id})
}

func keyOf(id string) string { return keyIn("billing", id).String() }

func (s *station) dsn() string {
	if s.Engine.Dialect == inbox.SQLite {
		return "sqlite:" + s.DSN
	}

	return s.DSN
}

// command returns a call of the program for the station's database.
func (s *station) command(args ...string) *exec.Cmd {
	c := exec.Command(binary, append(args, "--table", s.Inbox())...)
	c.Env = append(os.Environ(), "INBOX_DSN="+s.dsn())

	return c
}

// run calls the program, and fails unless its exit code is wantCode.
func (s *station) run(t testing.TB, wantCode int, args ...string) (stdout, stderr string) {
	t.Helper()

	return run(t, s.command(args...), wantCode)
}

// run makes a call of the program, and fails unless its exit code is wantCode. A call that is expected to fail gets a real
// process, because a driver might then log to the process's standard error.
func run(t testing.TB, c *exec.Cmd, wantCode int) (stdout, stderr string) {
	t.Helper()

	var (
		out, errs bytes.Buffer
		code      int
	)

	if wantCode == failed {
		c.Stdout, c.Stderr = &out, &errs
		_ = c.Run()
		code = c.ProcessState.ExitCode()
	} else {
		code = cli.Run(context.Background(), c.Args[1:], getenvOf(c), cmp.Or[io.Reader](c.Stdin, strings.NewReader("")), &out, &errs)
	}

	if code != wantCode {
		t.Fatalf("%s: exit code %d, want %d\n%s%s", strings.Join(c.Args[1:], " "), code, wantCode, &out, &errs)
	}

	return out.String(), errs.String()
}

func getenvOf(c *exec.Cmd) func(name string) string {
	env := make(map[string]string)

	for _, variable := range c.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		env[name] = value
	}

	return func(name string) string { return env[name] }
}

// requireLine fails unless exactly one line contains all words.
func requireLine(t testing.TB, text string, words ...string) {
	t.Helper()

	if strings.Count(text, "\n") != 1 || !strings.HasSuffix(text, "\n") {
		t.Errorf("%q is not one line", text)
	}

	if strings.Count(text, "inbox: ") > 1 {
		t.Errorf("%q says more than once who speaks", text)
	}

	require.Contains(t, text, words...)
}

// The engines of the tests. The command line connects to PostgreSQL through pgx.
var (
	pgxAndSQLite = []testdb.Engine{testdb.PGX, testdb.SQLite}
	allDialects  = []testdb.Engine{testdb.PGX, testdb.SQLite, testdb.MySQL}
)

// anyEngine returns the program's PostgreSQL driver, or SQLite in a run without PostgreSQL.
func anyEngine() testdb.Engine {
	if testdb.Default() == testdb.SQLite {
		return testdb.SQLite
	}

	return testdb.PGX
}
