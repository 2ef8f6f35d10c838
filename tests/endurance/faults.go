package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// startTimeout is how long a server may take to recover on a slow machine.
const startTimeout = 5 * time.Minute

// fault is something that goes wrong for a while.
type fault struct {
	what       string
	begin, end func() error
}

// faults returns all that can happen to a service and to a server.
func (w *world) faults(s *stream, n node) []fault {
	all := []fault{
		{
			"the service behind " + s.Name() + " and the neighbour are dead",
			func() error { return errors.Join(s.service.kill(), w.neighbour.kill()) },
			func() error { return errors.Join(s.service.start(), w.neighbour.start()) },
		},
		{"the service behind " + s.Name() + " stands still", s.service.freeze, s.service.wake},
		{n.Name() + " is dead", n.Kill, n.restart},
		{n.Name() + " cannot be reached", does(func() { n.line.LeadTo(nowhere); n.line.Cut() }), does(func() { n.line.LeadTo(hostPort.FindString(n.Addr())) })},
		{n.Name() + " is silent", does(n.line.Hush), does(n.line.Speak)},
		{"the network to " + n.Name() + " is slow", does(func() { n.line.Delay(latency) }), does(func() { n.line.Delay(0) })},
		{"a poison message is in " + s.Name(), s.sendPoison, does(func() {})},
		{"a message in " + s.Name() + " kills processes", func() error { return s.sendKiller(w.dir) }, does(func() {})},
	}

	if w.cluster != nil {
		all = append(all, w.cluster.failover())
	}

	if w.disk != nil {
		all = append(all, fault{"the disk of " + w.database.Name() + " is full", w.disk.fill, w.freeDisk})
	}

	return all
}

const (
	nowhere = "127.0.0.1:1"
	latency = 50 * time.Millisecond // of a slow network, in each direction
)

func does(what func()) func() error {
	return func() error {
		what()

		return nil
	}
}

// restart starts a server, unless it runs.
func (n node) restart() error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()

	if err := n.Start(ctx); !errors.Is(err, servers.ErrRunning) {
		return err
	}

	return nil
}

// freeDisk makes room, and starts the database again if it could not go on without.
func (w *world) freeDisk() error {
	err := w.disk.grow()

	for began := time.Now(); err == nil && time.Since(began) < startTimeout; time.Sleep(time.Second) {
		if err = w.database.restart(); err == nil && w.db.Ping() == nil {
			return nil
		}
	}

	return errors.Join(err, w.db.Ping())
}

// fail has one fault after the other until ctx ends. Then everything works.
func (w *world) fail(ctx context.Context, random *rand.Rand) error {
	longest := min(w.duration/15, 15*time.Second)

	for {
		for _, kind := range random.Perm(len(w.faults(w.streams[0], w.database))) { // every kind comes once before any comes again
			var (
				s     = w.streams[random.IntN(len(w.streams))]
				n     = w.database
				long  = longest/2 + time.Duration(random.Int64N(int64(longest/2)))
				quiet = time.Duration(random.Int64N(int64(longest / 2)))
			)

			if random.IntN(2) == 0 {
				n = s.node
			}

			if !pause(ctx, quiet) {
				return nil
			}

			f := w.faults(s, n)[kind]
			fmt.Printf("%s %s for %s\n", time.Now().Format(time.TimeOnly), f.what, long.Round(100*time.Millisecond))

			if err := f.begin(); err != nil {
				return fmt.Errorf("%s: %w", f.what, err)
			}

			pause(ctx, long)

			if err := f.end(); err != nil {
				return fmt.Errorf("%s, and does not end: %w", f.what, err)
			}
		}
	}
}

// pause returns false if ctx ended before.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
