// Package process runs services in child processes, which can be killed, and checks that no event is lost or doubled. A
// child runs the test's own binary; an environment variable tells it what to do.
//
// [Start] starts a single child. A [Fleet] has the instances of a service, and [RequireOnce] judges their effects. A program
// that is no test uses [Command] and [Judge].
package process

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// Process is a child process. A test's processes are killed when the test ends.
type Process struct {
	// Lines has the lines of the standard output, if [Start] has started the process. It is closed at the end.
	Lines <-chan string

	cmd       *exec.Cmd
	stdin     io.WriteCloser
	ended     chan struct{}
	dismissed bool // by Stop or Kill
}

// Command describes a child process.
type Command struct {
	Program  string // another build of this binary, or ""
	Variable string // see [Main]
	Spec     any    // the child receives it as JSON
	Env      []string

	OnLine func(line string) // gets the standard output
	Stderr *os.File
}

// Launch starts the process. It dies with this process.
func (c Command) Launch() (*Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	encoded, err := json.Marshal(c.Spec)
	if err != nil {
		return nil, err
	}

	p := &Process{cmd: exec.Command(cmp.Or(c.Program, self)), ended: make(chan struct{})}
	p.cmd.Env = slices.Concat(os.Environ(), c.Env, []string{c.Variable + "=" + string(encoded)})
	p.cmd.Stderr = c.Stderr

	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}

	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	if err := servers.StartTied(p.cmd, syscall.SIGKILL); err != nil {
		return nil, err
	}

	go func() {
		defer close(p.ended)

		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			c.OnLine(scanner.Text())
		}

		_ = p.cmd.Wait() // ProcessState says how it ended
	}()

	return p, nil
}

// How a process ends.
const (
	Succeeded = "exit status 0"
	Killed    = "signal: killed"
)

// Ended is closed when the process has ended, and its output has been read.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Wait waits without a limit for the process to end, and returns how it did, such as "exit status 1".
func (p *Process) Wait() string {
	<-p.ended

	return p.cmd.ProcessState.String()
}

// Signal sends a signal. It fails if the process has ended.
func (p *Process) Signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// End sends a signal unless the process has ended, and then is Wait.
func (p *Process) End(sig syscall.Signal) string {
	_ = p.Signal(sig)

	return p.Wait()
}

// CloseInput asks the process to shut down, see [UntilStopped].
func (p *Process) CloseInput() error { return p.stdin.Close() }

// Start starts a process. It receives spec as JSON.
func Start(t testing.TB, variable string, spec any) *Process {
	t.Helper()

	return StartProgram(t, "", variable, spec)
}

// StartProgram is Start for another build of the test's binary.
func StartProgram(t testing.TB, program, variable string, spec any) *Process {
	t.Helper()

	const most = 10_000 // lines of one process; the buffer means that the test need not read them
	lines := make(chan string, most)
	keep := func(line string) { lines <- line }

	p, err := Command{Program: program, Variable: variable, Spec: spec, OnLine: keep, Stderr: os.Stderr}.Launch()
	require.OK(t, err)
	t.Cleanup(func() { p.End(syscall.SIGKILL) })

	p.Lines = lines

	go func() {
		defer close(lines)

		p.Wait()
	}()

	return p
}

// Send writes lines to the standard input.
func (p *Process) Send(t testing.TB, lines ...string) {
	t.Helper()

	for _, line := range lines {
		_, err := fmt.Fprintln(p.stdin, line)
		require.OK(t, err)
	}
}

// Stop closes the standard input, and waits for the process to end.
func (p *Process) Stop(t testing.TB) {
	t.Helper()

	p.dismissed = true
	require.OK(t, p.CloseInput())
	require.Equal(t, "end", p.AwaitEnd(t), Succeeded)
}

// Kill sends SIGKILL, as the kernel does when memory runs out.
func (p *Process) Kill(t testing.TB) {
	t.Helper()

	p.dismissed = true
	require.OK(t, p.Signal(syscall.SIGKILL))
	require.Equal(t, "end", p.AwaitEnd(t), Killed)
}

// Freeze sends SIGSTOP. The process's connections stay open, but it does not answer.
func (p *Process) Freeze(t testing.TB) {
	t.Helper()
	require.OK(t, p.Signal(syscall.SIGSTOP))
}

// Thaw lets a frozen process continue.
func (p *Process) Thaw(t testing.TB) {
	t.Helper()
	require.OK(t, p.Signal(syscall.SIGCONT))
}

// AwaitEnd is Wait with the patience of a test.
func (p *Process) AwaitEnd(t testing.TB) string {
	t.Helper()
	require.Await(t, "the end of the process", p.ended)

	return p.Wait()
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
