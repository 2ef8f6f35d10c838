package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
)

type demonstration struct {
	config
	result         report
	ib             *inbox.Inbox
	provider       *provider
	db             string
	stdout, stderr io.Writer
	begun          time.Time
}

// demonstrate runs a worker, kills it, runs another one, and reads the result.
func demonstrate(ctx context.Context, cfg config, stdout, stderr io.Writer) (_ *report, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Minute, errors.New("not finished after 5 minutes"))
	defer cancel()

	dir, err := os.MkdirTemp("", "payment-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	d := &demonstration{config: cfg, db: filepath.Join(dir, "receipts.db"), stdout: stdout, stderr: stderr, begun: time.Now()}

	db, ib, err := openInbox(ctx, d.db, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	killAt := 0
	if cfg.kill {
		killAt = 1 + cfg.orders/3
	}

	d.ib, d.provider = ib, startProvider(killAt)
	defer d.provider.server.Close()

	if err := d.run(ctx); err != nil {
		return nil, errors.Join(context.Cause(ctx), err)
	}

	return &d.result, d.result.read(ctx, db, ib, d.provider)
}

func (d *demonstration) run(ctx context.Context) error {
	worker, err := d.startWorker(ctx)
	if err != nil {
		return err
	}

	if err := d.publish(worker); err != nil {
		return errors.Join(err, worker.stop())
	}

	d.say("a worker has stored %d messages; the broker no longer has them", d.result.messages)

	if d.kill {
		if worker, err = d.replace(ctx, worker); err != nil {
			return err
		}
	}

	err = d.awaitEmpty(ctx, worker)

	return errors.Join(err, worker.stop())
}

func (d *demonstration) startWorker(ctx context.Context) (*process, error) {
	return startWorker(ctx, workerSettings{DB: d.db, Provider: d.provider.server.URL, Keys: d.keys}, d.stderr)
}

// publish publishes each order twice, as an outbox relay may do. The eighth one is cut off.
func (d *demonstration) publish(worker *process) error {
	d.result.keys, d.result.orders = d.keys, d.orders

	for number := 1; number <= d.orders; number++ {
		e := event{ID: watermill.NewULID(), Payload: fmt.Sprintf(`{"number": %d}`, number)}
		if number == 8 {
			e.Payload = `{"numb`
		}

		for range 2 {
			if err := worker.deliver(e); err != nil {
				return err
			}

			d.result.messages++
		}
	}

	return nil
}

// replace kills the worker after a card was charged, before it has the answer, and starts another one.
func (d *demonstration) replace(ctx context.Context, worker *process) (*process, error) {
	select {
	case <-d.provider.killNow:
	case <-worker.ended:
		return nil, worker.problem(nil)
	}

	if err := worker.kill(); err != nil {
		return nil, err
	}

	left, err := d.unfinished(ctx)
	if err != nil {
		return nil, err
	}

	d.say("SIGKILL after a charge, before the provider's response arrives")
	d.say("another worker continues with the %d unfinished messages", left)

	return d.startWorker(ctx)
}

func (d *demonstration) awaitEmpty(ctx context.Context, worker *process) error {
	for {
		left, err := d.unfinished(ctx)
		if err != nil {
			return err
		}

		if left == 0 {
			d.say("all stored messages are handled")

			return nil
		}

		select {
		case <-time.After(50 * time.Millisecond):
		case <-worker.ended:
			return worker.problem(nil)
		}
	}
}

// unfinished counts the stored messages that are neither completed nor dead.
func (d *demonstration) unfinished(ctx context.Context) (n int64, err error) {
	stats, err := d.ib.Stats(ctx)
	for _, c := range stats.Consumers {
		n += c.Received + c.Leased + c.Waiting
	}

	return n, err
}

func (d *demonstration) say(format string, args ...any) {
	fmt.Fprintf(d.stdout, "%6.1fs  %s\n", time.Since(d.begun).Seconds(), fmt.Sprintf(format, args...))
}
