package main

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/process"
)

// The modes of the inbox. Each has a consumer behind each broker, and tables of its own.
const (
	sameTransaction = "same-transaction"
	stored          = "stored"
)

var modes = []string{sameTransaction, stored}

const topic = "orders"

// Both are short, so that there is something to clean up, and longer than anything stands still.
const (
	retention = 10 * time.Minute
	period    = time.Hour // of partitions, and their retention: shorter ones do not exist
)

// lease is short, so that another process takes over what belongs to one that stands still.
const lease = 3 * time.Second

func openInbox(db *sql.DB, e engine, mode string, opts ...inbox.Option) (*inbox.Inbox, error) {
	opts = append(opts, inbox.WithRetention(retention), inbox.WithTxTimeout(30*time.Second), inbox.WithBatching(100))

	switch {
	case mode == stored:
		opts = append(opts, inbox.WithTable("stored"))
	case e.partitions:
		opts = append(opts, inbox.WithPartitioning(period), inbox.WithRetention(period))
	}

	return inbox.New(db, e.dialect, opts...)
}

// consumerOf returns the name of the consumer of a mode behind a broker.
func consumerOf(broker, mode string) string { return broker + " " + mode }

// serviceVariable has the serviceSpec in the environment of a service.
const serviceVariable = "ENDURANCE_SERVICE"

// serviceSpec tells a process which service it is. Its handlers publish only if it has a journal.
type serviceSpec struct {
	Broker, BrokerAddr, Database, DSN, Journal string

	IsNeighbour bool
	AcksUntil   int64 // the Unix time until which the neighbour acks an event after a failed publish
}

func (spec serviceSpec) modes() []string {
	if spec.IsNeighbour {
		return []string{middlewareAlone}
	}

	return modes
}

// destination names the broker that the service's publisher stands for.
func (spec serviceSpec) destination() string {
	if spec.IsNeighbour {
		return "neighbour"
	}

	return spec.Broker
}

// run is a service with a handler for each mode.
func (spec serviceSpec) run(ctx context.Context) error {
	log := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})))

	used := engines[spec.Database]

	db, err := used.open(spec.DSN)
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 40 * time.Second}, log)
	if err != nil {
		return err
	}

	var journal *journalPublisher

	if spec.Journal != "" {
		if journal, err = openJournalPublisher(spec.Journal, spec.destination()); err != nil {
			return err
		}
		defer journal.file.Close()
		defer timing.Set(db, relayTiming)()
	}

	for _, mode := range spec.modes() {
		ib, err := openInbox(db, used, mode, inbox.WithLogger(log))
		if err != nil {
			return err
		}

		h := handler{engine: used, consumer: consumerOf(spec.Broker, mode), destination: spec.destination()}

		if journal != nil {
			if h.events, err = ib.Publisher("events", journal); err != nil {
				return err
			}
		}

		router.AddPlugin(ib.Plugin)

		sub, err := spec.subscriber(mode, log)
		if err != nil {
			return err
		}

		if mode == middlewareAlone {
			router.AddConsumerHandler(h.consumer, topic, sub, h.handleHarmless).AddMiddleware(spec.ackUnpublished, noteCancellation, ib.Middleware)

			continue
		}

		opts := []inbox.SubscriberOption{inbox.WithConcurrency(64), inbox.WithLease(lease), inbox.WithBackoff(time.Second, time.Second)}
		if mode == sameTransaction {
			opts = append(opts, inbox.WithStoreOnFailure())
		}

		if journal != nil {
			poisonQueue, err := h.addCompensator(router, ib)
			if err != nil {
				return err
			}

			opts = append(opts, poisonQueue)
		}

		if sub, err = ib.Subscriber(h.consumer, sub, opts...); err != nil {
			return err
		}

		switch {
		case mode == stored:
			router.AddConsumerHandler(h.consumer, topic, sub, h.handle)
		case h.events == nil:
			router.AddConsumerHandler(h.consumer, topic, sub, h.handle).AddMiddleware(ib.Middleware)
		default:
			router.AddHandler(h.consumer, topic, sub, returnedTopic, h.events, h.handleAndReturn).AddMiddleware(noteCancellation, ib.Middleware)
		}
	}

	go func() {
		for <-router.Running(); pause(ctx, time.Second/10); {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			fmt.Println(m.Sys-m.HeapReleased, runtime.NumGoroutine()) // for serviceProcess.start
		}
	}()

	return router.Run(ctx)
}

// handler writes the effect of an event.
type handler struct {
	engine      engine
	consumer    string
	destination string
	events      message.Publisher // nil: the handler publishes nothing
}

func (h handler) handle(msg *message.Message) error {
	ctx := msg.Context()

	write := func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, h.engine.insert, h.consumer, msg.UUID)
		for call := 0; call < calls && err == nil && h.events != nil; call++ {
			err = h.events.Publish(sentTopic, h.newOutput(msg, call))
		}

		if err != nil {
			return err
		}

		return misbehave(msg, tx, h.engine)
	}

	if tx, ok := inbox.TxFromContext(ctx); ok {
		return write(tx)
	}

	return inbox.InTx(ctx, write)
}

func (h handler) handleAndReturn(msg *message.Message) ([]*message.Message, error) {
	if err := h.handle(msg); err != nil {
		return nil, err
	}

	return []*message.Message{h.newOutput(msg, 0)}, nil
}

// serviceProcess is a process that can be killed, frozen and started again.
type serviceProcess struct {
	*process.Process // nil while the service is down

	spec serviceSpec
	log  string // file

	memory, goroutines atomic.Int64 // the last that it told
	reportedAt         atomic.Int64 // the Unix time of that report
}

// start returns when the service is running, and so has subscribed to its topic.
func (s *serviceProcess) start() error {
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()

	runs := make(chan struct{})
	noteRunning := sync.OnceFunc(func() { close(runs) })

	watch := func(line string) {
		var memory, goroutines int64

		if _, err := fmt.Sscan(line, &memory, &goroutines); err == nil {
			s.memory.Store(memory)
			s.goroutines.Store(goroutines)
			s.reportedAt.Store(time.Now().Unix())
			noteRunning()
		}
	}

	if s.Process, err = (process.Command{Variable: serviceVariable, Spec: s.spec, OnLine: watch, Stderr: log}).Launch(); err != nil {
		return err
	}

	select {
	case <-runs:
		return nil
	case <-s.Ended():
		return fmt.Errorf("the service has ended before it ran: %s", s.Wait())
	}
}

func (s *serviceProcess) kill() error {
	if s.Process == nil {
		return nil
	}

	return s.noteEnd(s.End(syscall.SIGKILL), process.Killed)
}

// stop ends the service as a deployment does.
func (s *serviceProcess) stop() error {
	if err := s.CloseInput(); err != nil {
		return err
	}

	return s.noteEnd(s.Wait(), process.Succeeded)
}

func (s *serviceProcess) noteEnd(end, want string) error {
	s.Process = nil

	if end != want {
		return fmt.Errorf("the service has ended with %q, want %q", end, want)
	}

	return nil
}

func (s *serviceProcess) freeze() error { return s.Signal(syscall.SIGSTOP) }

func (s *serviceProcess) wake() error { return s.Signal(syscall.SIGCONT) }
