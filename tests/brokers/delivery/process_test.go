package delivery

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// consumerProcess is a consumer in a child process, which can be killed.
type consumerProcess struct {
	told    *tally      // by the hooks of its inbox
	hanging chan string // the event at which it hangs

	published, refused atomic.Int64 // messages that the broker confirmed, or not

	cmd     *exec.Cmd
	stdin   io.WriteCloser
	stderr  *running.Output
	outputs *outputs
	read    sync.WaitGroup // done when its standard output has ended
	ended   bool
}

// startProcess starts a consumer of the fixture's route in a child process. It hangs at a step of handling an event,
// after a number of others, unless the step is nowhere. If out is set, its handler returns messages to that topic.
//
// A broker that is part of the process starts empty, so its producer publishes everything again.
func (f *fixture) startProcess(t *testing.T, hang point, after int, out *outputs) *consumerProcess {
	t.Helper()

	spec := childSpec{
		Database: process.DatabaseOf(f.db), Route: f.route, Effects: f.db.Table("effects"),
		Hang: hang, HangAfter: int64(after),
	}
	if out != nil {
		spec.Output = out.route
	}

	encoded, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	p := &consumerProcess{told: newTally(), hanging: make(chan string, 1000), stderr: new(running.Output), outputs: out}
	p.cmd = exec.Command(self)
	races := filepath.Join(t.TempDir(), "race")
	p.cmd.Env = append(os.Environ(), childVariable+"="+string(encoded), "GORACE="+os.Getenv("GORACE")+" exitcode=0 log_path="+races)
	p.cmd.Stderr = p.stderr

	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}

	if err := servers.StartTied(p.cmd, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}

	p.read.Go(func() { p.listen(stdout) })

	t.Cleanup(func() {
		if !p.ended {
			p.kill(t)
		}

		requireNoRaces(t, races)

		if t.Failed() {
			t.Logf("end of what a consumer's process wrote:\n%s", p.stderr.End())
		}
	})

	if f.broker().inProcess() {
		p.send(t, f.events...)
	}

	return p
}

// requireNoRaces fails if the race detector has reported something in a process. It ignores a known race of
// watermill-amqp v3.1.0, which replaces a channel without a lock when it reconnects.
func requireNoRaces(t *testing.T, logPath string) {
	t.Helper()

	const (
		separator = "=================="
		known     = "amqp.(*ConnectionWrapper).handleConnectionClose()"
	)

	logs, err := filepath.Glob(logPath + ".*") // the process's id is appended
	if err != nil {
		t.Fatal(err)
	}

	for _, log := range logs {
		text, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}

		for report := range strings.SplitSeq(string(text), separator) {
			if strings.Contains(report, "DATA RACE") && !strings.Contains(report, known) {
				t.Errorf("a consumer's process has a data race:\n%s", report)
			}
		}
	}
}

// listen counts what the process prints.
func (p *consumerProcess) listen(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		what, about, _ := strings.Cut(lines.Text(), " ")

		switch what {
		case "processed":
			p.told.count(p.told.processed, about)
		case "duplicate":
			p.told.count(p.told.duplicate, about)
		case "failed":
			p.told.count(p.told.failed, about)
		case "published":
			p.published.Add(1)
		case "refused":
			p.refused.Add(1)
		case "hangs":
			p.hanging <- about
		case "output":
			event, uuid, _ := strings.Cut(about, " ")
			p.outputs.add(event, uuid)
		}
	}
}

// send makes the process publish events to its route, repeating each until the broker has confirmed it.
func (p *consumerProcess) send(t *testing.T, events ...string) {
	t.Helper()

	for _, event := range events {
		if _, err := fmt.Fprintln(p.stdin, event); err != nil {
			t.Fatal(err)
		}
	}
}

// kill sends SIGKILL, as the kernel does when memory runs out.
func (p *consumerProcess) kill(t *testing.T) {
	t.Helper()

	p.ended = true

	if err := p.cmd.Process.Kill(); err != nil {
		t.Error(err)
	}

	p.read.Wait()
	_ = p.cmd.Wait()

	if status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGKILL {
		t.Errorf("the process was not killed: %s", p.cmd.ProcessState)
	}
}

// stop makes the process close its router and end.
func (p *consumerProcess) stop(t *testing.T) {
	t.Helper()

	p.ended = true

	if err := p.stdin.Close(); err != nil {
		t.Error(err)
	}

	p.read.Wait()

	if err := p.cmd.Wait(); err != nil {
		t.Errorf("consumer's process: %v", err)
	}
}
