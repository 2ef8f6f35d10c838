// Command endurance runs services with an inbox for as long as one likes, and checks at the end that every event has had its
// effect once. Each service is a process of its own, behind Kafka or RabbitMQ, with a handler in the same transaction and one
// for stored events. Events are published at a steady rate, and some of them three times.
//
// `make soak` deploys a service now and then, beside queries that keep old snapshots open, which is how queues in PostgreSQL
// die: what was deleted cannot be vacuumed. It measures latency, backlog, tables and memory, which must stay level.
//
// `make chaos` kills, freezes, disconnects and slows down everything, and fills the database's disk, in a random order that
// -seed repeats. It also sends poison messages and messages that kill the process, and fails over to a synchronous standby.
// Each service has a second process, which takes over what the first one loses. Its handlers also publish messages: none may be
// lost or still wait at the end, and each further copy needs a cause. A neighbour on the same tables leaves messages waiting.
// Each message must reach its own service's publisher, in the order of its handler's calls.
// Each dead letter must have exactly one effect in a handler on the poison topic.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

type settings struct {
	duration time.Duration
	rate     int // events a second, of all brokers together
	database string
	brokers  string
	chaos    bool
	seed     uint64
	out      string
}

func main() {
	// The kit's package testdb has delayed the registration of consumers, for tests that count statements.
	timing.Set(nil, func(d *timing.Durations) { *d = timing.Default() })
	process.Main(serviceVariable, serviceSpec.supervise)

	var set settings

	flag.DurationVar(&set.duration, "duration", time.Hour, "for how long to publish events")
	flag.IntVar(&set.rate, "rate", 400, "events a second")
	flag.StringVar(&set.database, "database", "postgres", "postgres, or mysql for MariaDB, with -chaos")
	flag.StringVar(&set.brokers, "brokers", "kafka,rabbitmq,nats", "on which brokers")
	flag.BoolVar(&set.chaos, "chaos", false, "make services and servers fail")
	flag.Uint64Var(&set.seed, "seed", uint64(time.Now().UnixNano()), "of the order in which things fail")
	flag.StringVar(&set.out, "out", "", "`file` that gets the measurements, without -chaos")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := set.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "endurance:", err)
		os.Exit(1)
	}
}

// world has everything that runs.
type world struct {
	settings

	dir       string
	database  node
	disk      *disk    // of the database; nil: it has none of its own
	cluster   *cluster // nil without a standby
	journal   *journal // nil without -chaos
	db        *database
	streams   []*stream
	neighbour *serviceProcess   // nil without -chaos
	processes []*serviceProcess // of all streams, and the neighbour
	ends      []func() error    // stop what was started
}

// node is a server, and the wire through which the services reach it, so that it can fail; nil without -chaos.
type node struct {
	servers.Server

	line *wire.Wire
}

var hostPort = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// through returns the server's address, with that of the wire if there is one.
func (n node) through() string {
	if n.line == nil {
		return n.Addr()
	}

	return hostPort.ReplaceAllLiteralString(n.Addr(), n.line.Addr())
}

// stream is a broker with its topic, the events that are published there, and the service that handles them.
type stream struct {
	node

	service   *serviceProcess
	published running.List[string] // the ids of events
	poisoned  running.List[string] // further events, which always fail

	rejectsUntil time.Time // zero without -chaos
}

func (set settings) run(ctx context.Context) (err error) {
	if !set.chaos && set.database != "postgres" {
		return fmt.Errorf("-database %s needs -chaos: what is measured without it is PostgreSQL's", set.database)
	}

	w := &world{settings: set}
	if w.dir, err = os.MkdirTemp("", "endurance"); err != nil {
		return err
	}

	defer func() {
		if err = errors.Join(err, w.stop()); err == nil {
			err = os.RemoveAll(w.dir)
		} else {
			err = fmt.Errorf("%w\nthe logs are in %s", err, w.dir)
		}
	}()

	if err := w.start(ctx); err != nil {
		return err
	}

	if !set.chaos {
		if err := w.db.addPast(ctx, set.rate); err != nil {
			return err
		}
	}

	fmt.Printf("%s of %d events/s behind %s, with %s, seed %d\n", set.duration, set.rate, set.brokers, set.database, set.seed)

	publishing, cancel := context.WithTimeout(ctx, set.duration)
	defer cancel()

	group, publishing := errgroup.WithContext(publishing)

	for _, s := range w.streams {
		if set.chaos {
			s.rejectsUntil = time.Now().Add(set.duration - 2*resendAfter) // later poison copies would prolong the run
		}

		for range producers {
			group.Go(func() error { return s.publish(publishing, max(1, set.rate/len(w.streams)/producers)) })
		}
	}

	if set.chaos {
		group.Go(func() error { return w.fail(publishing, rand.New(rand.NewPCG(set.seed, 0))) })
	} else {
		group.Go(func() error { return w.db.keepSnapshots(publishing) })
		group.Go(func() error { return w.deploy(publishing) })
		group.Go(func() error { return w.measure(publishing) })
	}

	if err := group.Wait(); err != nil {
		return err
	}

	return w.account(ctx)
}

func (w *world) start(ctx context.Context) (err error) {
	used, ok := engines[w.settings.database]
	if !ok {
		return fmt.Errorf("-database %s: want postgres or mysql", w.settings.database)
	}

	brokers := strings.Split(w.brokers, ",")
	if err := servers.Ensure(ctx, os.Stdout, append([]string{used.server}, brokers...)...); err != nil {
		return err
	}

	server := used.newServer(filepath.Join(w.dir, used.server), w.chaos)

	if w.chaos && used.fills {
		if w.disk, err = mountDisk(server); err == nil {
			w.ends = append(w.ends, w.disk.unmount)
		} else {
			fmt.Println("The disk will never be full, because this process may not mount one:", err)
		}
	}

	if w.database, err = w.connect(ctx, server); err != nil {
		return err
	}

	if w.chaos {
		if err := w.addStandby(ctx); err != nil {
			return err
		}
	}

	if w.db, err = openDatabase(ctx, used, server.Addr()); err != nil {
		return err
	}

	w.ends = append(w.ends, w.db.Close)

	var journalPath string

	if w.chaos {
		journalPath = filepath.Join(w.dir, "outputs.jsonl")
		if w.journal, err = createJournal(journalPath); err != nil {
			return err
		}

		w.ends = append(w.ends, w.journal.file.Close)
	}

	for _, name := range brokers {
		server, err := servers.New(name, filepath.Join(w.dir, name))
		if err != nil {
			return err
		}

		node, err := w.connect(ctx, server)
		if err != nil {
			return err
		}

		s := &stream{node: node, service: &serviceProcess{log: filepath.Join(w.dir, name+"-service.log"), spec: serviceSpec{
			Broker: name, BrokerAddr: node.through(), Database: w.settings.database, DSN: w.database.through() + used.timeout,
			Journal: journalPath,
		}}}
		w.streams = append(w.streams, s)

		processes := []*serviceProcess{s.service}
		if w.chaos { // nothing happens to the other one, which takes over what the first one loses
			processes = append(processes, &serviceProcess{log: filepath.Join(w.dir, name+"-other-service.log"), spec: s.service.spec})
		}

		for _, p := range processes {
			if err := w.startProcess(p); err != nil {
				return err
			}
		}
	}

	if w.chaos {
		return w.startNeighbour()
	}

	return nil
}

func (w *world) startProcess(p *serviceProcess) error {
	w.processes = append(w.processes, p)
	w.ends = append(w.ends, p.kill)

	return p.start()
}

// connect starts a server, with a wire that leads to it if that is to fail.
func (w *world) connect(ctx context.Context, server servers.Server) (node, error) {
	if err := server.Start(ctx); err != nil {
		return node{}, err
	}

	w.ends = append(w.ends, func() error { return server.Stop(context.Background()) })

	if !w.chaos {
		return node{server, nil}, nil
	}

	line, err := wire.New(hostPort.FindString(server.Addr()))
	if err == nil {
		w.ends = append(w.ends, line.Close)
	}

	return node{server, line}, err
}

func (w *world) stop() (err error) {
	for _, end := range slices.Backward(w.ends) {
		err = errors.Join(err, end())
	}

	return err
}
