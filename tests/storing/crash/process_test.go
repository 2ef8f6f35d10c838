package crash

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// tally counts the lines that workers print.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func newTally() *tally { return &tally{counts: make(map[string]int)} }

func (y *tally) add(line string) {
	y.mu.Lock()
	defer y.mu.Unlock()

	y.counts[line]++
}

// of returns how often these lines were printed.
func (y *tally) of(lines ...string) (n int) {
	y.mu.Lock()
	defer y.mu.Unlock()

	for _, line := range lines {
		n += y.counts[line]
	}

	return n
}

// process is a worker.
type process struct {
	told   *tally
	memory chan string // answers to peakMemory

	cmd   *exec.Cmd
	stdin io.WriteCloser
	ended chan struct{} // closed when the process has ended and err is set
	err   error
	races string // path of the race detector's reports
}

// start runs a worker, and returns when its router is running.
func start(t *testing.T, told *tally, args ...string) *process {
	t.Helper()

	p, err := launch(told, t.TempDir(), args...)
	require.OK(t, err)

	t.Cleanup(func() {
		p.kill()
		p.check(t)
	})

	require.Eventually(t, "a worker runs", func() bool {
		select {
		case <-p.ended:
			t.Fatalf("worker ended at once: %v", p.err)
		default:
		}

		return told.of("worker runs") > 0
	})

	return p
}

// launch starts a worker that keeps its logs in dir.
func launch(told *tally, dir string, args ...string) (*process, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}

	p := &process{
		told: told, memory: make(chan string, 1),
		cmd: exec.Command(path, args...), ended: make(chan struct{}), races: filepath.Join(dir, "race"),
	}
	p.cmd.Env = append(os.Environ(), workerVariable+"=1", "GORACE="+os.Getenv("GORACE")+" exitcode=0 log_path="+p.races,
		"GOGC=100") // the limits on its memory assume the default

	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()

	p.cmd.Stderr = log

	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}

	if err := servers.StartTied(p.cmd, syscall.SIGKILL); err != nil {
		return nil, err
	}

	go func() {
		defer close(p.ended)

		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if bytes, ok := strings.CutPrefix(lines.Text(), "memory "); ok {
				p.memory <- bytes
			} else {
				told.add(lines.Text())
			}
		}

		p.err = p.cmd.Wait()
	}()

	return p, nil
}

// kill sends SIGKILL, as the kernel does when memory runs out.
func (p *process) kill() {
	_ = p.cmd.Process.Kill() // fails if it has ended already
	<-p.ended
}

// signal sends SIGSTOP, which suspends the process, or SIGCONT, which resumes it.
func (p *process) signal(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
		return err
	}

	return nil
}

// release lets the handlers "hold" and "gate" continue.
func (p *process) release(t *testing.T) {
	t.Helper()

	_, err := fmt.Fprintln(p.stdin, "go")
	require.OK(t, err)
}

// stop makes the process close its router and end.
func (p *process) stop(t *testing.T) {
	t.Helper()

	require.OK(t, p.stdin.Close())
	require.Await(t, "a worker to end", p.ended)

	if p.err != nil {
		t.Errorf("worker: %v", p.err)
	}
}

// check logs the end of the process's log if the test has failed. It fails if the race detector has reported something,
// except for a known race of watermill-amqp v3.1.0, which replaces a channel without a lock when it reconnects.
func (p *process) check(t *testing.T) {
	t.Helper()

	const (
		separator = "=================="
		known     = "amqp.(*ConnectionWrapper).handleConnectionClose()"
		most      = 8 << 10
	)

	reports, err := filepath.Glob(p.races + ".*") // the process's id is appended
	require.OK(t, err)

	for _, file := range reports {
		text, err := os.ReadFile(file)
		require.OK(t, err)

		for report := range strings.SplitSeq(string(text), separator) {
			if strings.Contains(report, "DATA RACE") && !strings.Contains(report, known) {
				t.Errorf("a worker has a data race:\n%s", report)
			}
		}
	}

	if t.Failed() {
		text, err := os.ReadFile(filepath.Join(filepath.Dir(p.races), "log"))
		require.OK(t, err)
		t.Logf("end of a worker's log:\n%s", text[max(0, len(text)-most):])
	}
}
