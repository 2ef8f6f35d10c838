package released

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Process is a program that reads and writes lines.
type Process struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Scanner
}

// Launch starts a program with the flags -driver, -dsn and -dialect for a database, and kills it after the test.
func Launch(t *testing.T, binary string, db *testdb.DB, flags ...string) *Process {
	t.Helper()

	driver := strings.Replace(db.Engine.Driver, "pgx", "postgres", 1)
	p := &Process{cmd: exec.CommandContext(t.Context(), binary, append([]string{
		"-driver", driver, "-dsn", db.DSN, "-dialect", strconv.Itoa(int(db.Engine.Dialect)),
	}, flags...)...)}
	p.cmd.Stderr = t.Output()

	stdin, err := p.cmd.StdinPipe()
	require.OK(t, err)

	stdout, err := p.cmd.StdoutPipe()
	require.OK(t, err)

	p.stdin, p.stdout = stdin, bufio.NewScanner(stdout)

	require.OK(t, servers.StartTied(p.cmd, syscall.SIGKILL))
	t.Cleanup(p.Kill)

	return p
}

// ReadLine waits for the next line of the output.
func (p *Process) ReadLine(t *testing.T) string {
	t.Helper()

	scanned := make(chan bool, 1)
	go func() { scanned <- p.stdout.Scan() }()

	require.Equal(t, "the process is alive", require.Await(t, "an answer", scanned), true)

	return p.stdout.Text()
}

// Send writes lines to the input.
func (p *Process) Send(t *testing.T, lines ...string) {
	t.Helper()

	_, err := fmt.Fprintln(p.stdin, strings.Join(lines, "\n"))
	require.OK(t, err)
}

// Ask sends a line, and returns the answer.
func (p *Process) Ask(t *testing.T, line string) string {
	t.Helper()
	p.Send(t, line)

	return p.ReadLine(t)
}

// Stop closes the input, and requires a successful exit.
func (p *Process) Stop(t *testing.T) {
	t.Helper()
	require.OK(t, p.stdin.Close())
	require.OK(t, p.cmd.Wait())
}

// Kill ends the process at once.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}
