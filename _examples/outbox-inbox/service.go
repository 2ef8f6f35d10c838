package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
)

// service is the main function of one of the processes. It returns when ctx ends.
type service func(ctx context.Context, s *setting) error

var services = map[string]service{
	"producer": produce,
	"relay":    relay,
	"consumer": consume,
}

// setting is what a service works with.
type setting struct {
	config
	db     *sql.DB
	logger watermill.LoggerAdapter
	tell   func(line string) // prints a line for the demonstration
	passed atomic.Int64      // calls of holdHere
}

// What a service tells the demonstration.
const (
	running   = "running"
	published = "published"
	holding   = "holding"
)

// serve runs a service until its standard input is closed: by the parent, or because the parent died.
func serve(ctx context.Context, cfg config, run service, stdout io.Writer, logger watermill.LoggerAdapter) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the parent closes it or dies
		stop()
	}()

	db, err := openDatabase(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	return run(ctx, &setting{config: cfg, db: db, logger: logger, tell: func(line string) { fmt.Fprintln(stdout, line) }})
}

// holdHere is called at the worst moments for a crash. At the chosen message it tells the demonstration, and waits to
// be killed.
func (s *setting) holdHere() {
	if s.passed.Add(1) == int64(s.hold) {
		s.tell(holding)
		select {}
	}
}

// hooks let the demonstration count the consumer's deliveries, and kill it.
func (s *setting) hooks() inbox.Hooks {
	return inbox.Hooks{
		// At this moment, the transaction is committed, and the message is not acked yet.
		Processed: func(ctx context.Context, event inbox.Event) {
			s.holdHere()
			s.recordDelivery(ctx, event)
		},
		Duplicate: s.recordDelivery,
	}
}

// recordDelivery counts a handled message or a duplicate, outside of the inbox's transaction.
func (s *setting) recordDelivery(ctx context.Context, event inbox.Event) {
	_, err := s.db.ExecContext(context.WithoutCancel(ctx), s.query(`INSERT INTO {schema}.deliveries (event_id) VALUES ($1)`), event.ID)
	if err != nil {
		s.logger.Error("Cannot count a delivery", err, nil)
	}
}
