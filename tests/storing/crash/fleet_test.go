package crash

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// fleet is a number of workers of one service. Its methods make things go wrong.
type fleet struct {
	told   *tally
	random *rand.Rand
	args   []string

	all     []*process // including those that have ended
	running []*process // now
	stalls  sync.WaitGroup

	kills, stalled, restarts int
}

func startFleet(t *testing.T, random *rand.Rand, size int, args ...string) *fleet {
	t.Helper()

	f := &fleet{told: newTally(), random: random, args: args}
	t.Cleanup(func() {
		for _, p := range f.running {
			p.kill()
		}

		f.stalls.Wait()

		for _, p := range f.all {
			p.check(t)
		}
	})

	for range size {
		f.running = append(f.running, f.start(t))
	}

	f.awaitRunning(t)

	return f
}

func (f *fleet) start(t *testing.T) *process {
	t.Helper()

	p, err := launch(f.told, t.TempDir(), append(f.args, fmt.Sprintf("-seed=%d", f.random.Uint64()))...)
	require.OK(t, err)

	f.all = append(f.all, p)

	return p
}

func (f *fleet) awaitRunning(t *testing.T) {
	t.Helper()
	await(t, "all workers to run", func() bool {
		f.requireAlive(t)

		return f.told.of("worker runs") == len(f.all)
	})
}

// kill kills a random worker and starts a new one. It waits until that runs, because a worker that finds no database
// ends.
func (f *fleet) kill(t *testing.T) {
	t.Helper()

	i := f.random.IntN(len(f.running))
	f.running[i].kill()
	f.running[i] = f.start(t)
	f.kills++

	f.awaitRunning(t)
}

// stall suspends a random worker for d, at any point of its work.
func (f *fleet) stall(t *testing.T, d time.Duration) {
	t.Helper()

	p := f.running[f.random.IntN(len(f.running))]
	require.OK(t, p.signal(syscall.SIGSTOP))

	f.stalled++
	f.stalls.Go(func() {
		<-time.After(d)

		if err := p.signal(syscall.SIGCONT); err != nil {
			t.Error(err)
		}
	})
}

// restart takes a server down, by killing or stopping it, and starts it again.
func (f *fleet) restart(t *testing.T, server servers.Server, down func() error) {
	t.Helper()
	require.OK(t, down())
	require.OK(t, server.Start(t.Context()))

	f.restarts++
}

// requireAlive fails if a worker has ended by itself.
func (f *fleet) requireAlive(t *testing.T) {
	t.Helper()

	for _, p := range f.running {
		select {
		case <-p.ended:
			t.Fatalf("a worker ended by itself: %v (log in %s)", p.err, filepath.Dir(p.races))
		default:
		}
	}
}

func (f *fleet) stop(t *testing.T) {
	t.Helper()
	f.stalls.Wait()

	for _, p := range f.running {
		p.stop(t)
	}
}

// startServer starts a server for one test.
func startServer(t *testing.T, name string) servers.Server {
	t.Helper()

	server, err := servers.New(name, t.TempDir())
	require.OK(t, err)
	require.OK(t, server.Start(t.Context()))
	t.Cleanup(func() {
		if err := server.Kill(); err != nil {
			t.Error(err)
		}
	})

	return server
}
