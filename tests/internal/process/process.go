// Package process runs services in child processes, which can be killed. A child runs the test's own binary; an
// environment variable tells it what to do.
package process

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// Process is a child process. It is killed when the test ends.
type Process struct {
	// Lines has the lines of its standard output. It is closed at the end.
	Lines <-chan string

	cmd   *exec.Cmd
	stdin io.Closer
	ended chan struct{}
}

// Start starts a process. It receives spec as JSON.
func Start(t testing.TB, variable string, spec any) *Process {
	t.Helper()

	self, err := os.Executable()
	require.OK(t, err)

	return StartProgram(t, self, variable, spec)
}

// StartProgram is Start for another build of the test's binary.
func StartProgram(t testing.TB, program, variable string, spec any) *Process {
	t.Helper()

	encoded, err := json.Marshal(spec)
	require.OK(t, err)

	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), variable+"="+string(encoded))
	cmd.Stderr = os.Stderr

	stdin, err := cmd.StdinPipe()
	require.OK(t, err)

	stdout, err := cmd.StdoutPipe()
	require.OK(t, err)

	require.OK(t, servers.StartTied(cmd, syscall.SIGKILL))

	const most = 10_000 // lines of one process; the buffer means that the test need not read them
	lines := make(chan string, most)
	p := &Process{Lines: lines, cmd: cmd, stdin: stdin, ended: make(chan struct{})}

	go func() {
		defer close(p.ended)

		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			lines <- scanner.Text()
		}

		close(lines)

		_ = cmd.Wait() // ProcessState says how it ended
	}()

	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-p.ended
	})

	return p
}

// Stop closes the standard input, and waits for the process to end.
func (p *Process) Stop(t testing.TB) {
	t.Helper()
	require.OK(t, p.stdin.Close())
	require.Equal(t, "end", p.AwaitEnd(t), "exit status 0")
}

// Kill sends SIGKILL, as the kernel does when memory runs out.
func (p *Process) Kill(t testing.TB) {
	t.Helper()
	require.OK(t, p.cmd.Process.Kill())
	require.Equal(t, "end", p.AwaitEnd(t), "signal: killed")
}

// Freeze sends SIGSTOP. The process's connections stay open, but it does not answer.
func (p *Process) Freeze(t testing.TB) {
	t.Helper()
	require.OK(t, p.cmd.Process.Signal(syscall.SIGSTOP))
}

// Thaw lets a frozen process continue.
func (p *Process) Thaw(t testing.TB) {
	t.Helper()
	require.OK(t, p.cmd.Process.Signal(syscall.SIGCONT))
}

// AwaitEnd waits for the process to end by itself, and returns how it did, such as "exit status 1".
func (p *Process) AwaitEnd(t testing.TB) string {
	t.Helper()
	require.Await(t, "the end of the process", p.ended)

	return p.cmd.ProcessState.String()
}

// Main must be called first in TestMain. In a process that Start has started, it calls run, and does not return.
func Main[Spec any](variable string, run func(Spec) error) {
	text, ok := os.LookupEnv(variable)
	if !ok {
		return
	}

	var spec Spec

	err := json.Unmarshal([]byte(text), &spec)
	if err == nil {
		err = run(spec)
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, "child:", err)
		os.Exit(1)
	}

	os.Exit(0)
}

// UntilStopped returns when the parent calls Stop.
func UntilStopped() error {
	_, err := io.Copy(io.Discard, os.Stdin)

	return err
}
