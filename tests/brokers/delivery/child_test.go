package delivery

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// childVariable is set in processes that run a consumer instead of the tests. It contains the childSpec.
const childVariable = "INBOX_TEST_BROKERS_CHILD"

// childSpec configures a consumer's process. The process reads the ids of events to publish from its standard input,
// one per line, and ends when that is closed. It prints what happens on its standard output.
type childSpec struct {
	process.Database

	Route  route
	Output route // without a topic, the handler returns nothing
	// Hang is the step at which the process stops for ever, for the event after HangAfter others.
	Hang      point
	HangAfter int64
}

// point is a step of handling an event.
type point string

const (
	nowhere      point = ""
	beforeCommit point = "before_commit" // the handler has written its row
	afterCommit  point = "after_commit"  // outputs are not published, and the message is not acked
)

type childProcess struct {
	childSpec

	db      *testdb.DB
	handled atomic.Int64
	log     watermill.LoggerAdapter
}

func runChild(spec childSpec) error {
	db, err := spec.Open()
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	c := &childProcess{childSpec: spec, db: db, log: watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, nil)))}

	ib, err := db.NewInbox(inbox.WithLogger(c.log), inbox.WithHooks(hooks(func(line string) {
		if event, ok := strings.CutPrefix(line, "processed "); ok {
			c.hangAt(afterCommit, event)
		}

		tell(line)
	})))
	if err != nil {
		return err
	}

	// Without pauses, most brokers would redeliver failed messages at once, and keep a processor busy while the
	// database is down.
	retry := middleware.Retry{MaxRetries: 3, InitialInterval: 50 * time.Millisecond, Multiplier: 2, Logger: c.log}
	service := &consumer{
		route: c.Route, inbox: ib, handle: c.handle, output: c.Output.Topic, log: c.log,
		around: []message.HandlerMiddleware{retry.Middleware},
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})

	go func() {
		defer close(ended)
		service.supervise(ctx)
	}()

	defer func() {
		cancel()
		<-ended
	}()

	if c.Route.broker().inProcess() && c.Output.Topic != "" {
		stop, err := collect(c.Output, c.log, tell)
		if err != nil {
			return err
		}
		defer stop()
	}

	process.Ready()

	return c.produce(os.Stdin)
}

// produce publishes the events that it reads, one after another. It repeats each until the broker has confirmed it, as
// an outbox relay does.
func (c *childProcess) produce(from io.Reader) (err error) {
	pub, err := c.Route.publisher(c.log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pub.Close()) }()

	pause := time.NewTicker(50 * time.Millisecond)
	defer pause.Stop()

	events := bufio.NewScanner(from)
	for events.Scan() {
		event := events.Text()

		for err := pub.Publish(c.Route.Topic, newMessage(event)); err != nil; err = pub.Publish(c.Route.Topic, newMessage(event)) {
			c.log.Error("Publishing failed", err, watermill.LogFields{"event": event})
			tell("refused " + event)
			<-pause.C
		}

		tell("published " + event)
	}

	return events.Err()
}

func (c *childProcess) handle(msg *message.Message) (outputs []*message.Message, err error) {
	if c.Output.Topic == "" {
		err = record(c.db, msg)
	} else {
		outputs, err = invoice(c.db, msg)
	}

	if err == nil {
		c.hangAt(beforeCommit, string(msg.Payload))
	}

	if c.Hang == afterCommit && c.handled.Load() > c.HangAfter {
		select {} // or other handlers would commit everything before the process is killed
	}

	return outputs, err
}

// hangAt tells the parent that the process has reached the step, and waits to be killed.
func (c *childProcess) hangAt(p point, event string) {
	if c.Hang == p && c.handled.Add(1) > c.HangAfter {
		tell("hangs " + event)
		select {}
	}
}

// tell prints a line without buffering, so that nothing is lost when the process is killed.
func tell(line string) { fmt.Println(line) }
