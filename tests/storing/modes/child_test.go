package modes_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/storing/modes/broker"
)

// childVariable is set in processes that run a service instead of the tests. It contains the childSpec.
const childVariable = "INBOX_TEST_MODES_CHILD"

// childSpec configures a service's process.
type childSpec struct {
	process.Database

	Topic, Invoices broker.Topic
	Mode            mode
	ByInTx          bool
	// Hang is the step at which the process stops for ever, for the event after HangAfter others. It prints a line when
	// it does.
	Hang      point
	HangAfter int64
}

// point is a step of handling an event.
type point string

const (
	nowhere      point = ""
	beforeCommit point = "before the commit" // the handler has written its row
	afterCommit  point = "after the commit"  // outputs are not published, and the message is not acked
)

func (c childSpec) run() error {
	db, err := c.Open()
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	sub, err := c.Topic.Subscriber()
	if err != nil {
		return err
	}

	pub, err := c.Invoices.Publisher()
	if err != nil {
		return err
	}

	s := &serviceSetup{
		DB: db, mode: c.Mode,
		sub: sub, pub: pub, topic: c.Topic.Name, publishTo: c.Invoices.Name, handlerName: billing,
	}
	handler := byTx(s.DB)

	if c.ByInTx {
		handler = byInTx(s.DB)
	}

	var handled, committed atomic.Int64

	s.handle = func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := handler(msg)
		c.hangAt(beforeCommit, &handled)

		return outputs, err
	}
	s.options = []inbox.Option{inbox.WithHooks(inbox.Hooks{
		Processed: func(context.Context, inbox.Event) { c.hangAt(afterCommit, &committed) },
	})}

	router, err := s.router()
	if err != nil {
		return err
	}

	ended := running.Go(func() error { return router.Run(context.Background()) })

	return errors.Join(process.UntilStopped(), router.Close(), <-ended, pub.Close())
}

// hangAt tells the parent that the process has reached the step, and waits to be killed.
func (c childSpec) hangAt(p point, passed *atomic.Int64) {
	if c.Hang == p && passed.Add(1) > c.HangAfter {
		fmt.Println("hangs", p)
		select {}
	}
}
