// Package neighbours_test checks that one handler's trouble does not stop a service's other handlers.
package neighbours_test

import (
	"cmp"
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// setup is a service with busy handlers, which call another service, and a quick handler, which makes one INSERT.
type setup struct {
	name     string
	pool     int
	inFlight int // of each busy handler
	busy     int // the number of busy handlers; 0 means 1
	web      int // connections that web requests hold
	options  []inbox.Option

	twoInboxes bool // the quick handler has an inbox of its own on the pool
	inTx       bool // the busy handlers are behind a Subscriber, and make their calls inside InTx
	nested     bool // the quick handler calls a second handler

	places int // how many calls of the busy handlers must run at once
}

type service struct {
	setup

	log   fixture.Log
	quick running.Broker
	slow  []running.Broker

	begun, ended atomic.Int64 // calls of the busy handlers
}

// start runs the service. A call of a busy handler takes callTime, or ends with the test.
func (c setup) start(t testing.TB, db *testdb.DB, callTime time.Duration) *service {
	t.Helper()

	s := &service{setup: c, log: fixture.NewLog(), quick: running.NewBroker()}
	options := append([]inbox.Option{inbox.WithLogger(s.log)}, c.options...)

	ib := db.New(t, options...)
	quickInbox := ib

	if c.twoInboxes {
		quickInbox = db.New(t, options...)
	}

	db.SetMaxOpenConns(c.pool)
	db.SetMaxIdleConns(c.pool)

	for range c.web {
		conn, err := db.Conn(t.Context())
		running.CloseLater(t, conn, err)
	}

	insert := func(msg *message.Message) error { return db.WriteEffectInTx(msg.Context(), msg.UUID) }
	if c.nested {
		insert = func(msg *message.Message) error {
			inner := message.NewMessageWithContext(msg.Context(), "inner "+msg.UUID, nil)

			return fixture.Handle(ib, inner, func(ctx context.Context) error { return db.WriteEffectInTx(ctx, inner.UUID) })
		}
	}

	router := running.NewRouter(t)
	router.AddConsumerHandler("quick", "quick", s.quick, insert).AddMiddleware(quickInbox.Middleware)

	for _, name := range running.Numbered("busy%d", cmp.Or(c.busy, 1)) {
		s.addBusy(t, router, ib, name, callTime)
	}

	running.Run(t, router)

	return s
}

func (s *service) addBusy(t testing.TB, router *message.Router, ib *inbox.Inbox, name string, callTime time.Duration) {
	t.Helper()

	source := running.NewBroker()
	s.slow = append(s.slow, source)
	testEnded := t.Context().Done()

	call := func(*sql.Tx) error {
		s.begun.Add(1)
		defer s.ended.Add(1)

		select {
		case <-time.After(callTime):
		case <-testEnded:
		}

		return nil
	}

	if !s.inTx {
		router.AddConsumerHandler(name, name, source, func(*message.Message) error { return call(nil) }).AddMiddleware(ib.Middleware)

		return
	}

	stored, err := ib.Subscriber(name, source, inbox.WithConcurrency(s.inFlight))
	require.OK(t, err)
	router.AddConsumerHandler(name, name, stored, func(msg *message.Message) error { return inbox.InTx(msg.Context(), call) })
}

// startBacklog keeps the busy handlers' messages in flight, for a number of rounds or until the test ends.
func (s *service) startBacklog(t testing.TB, rounds int) {
	t.Helper()

	var feeding sync.WaitGroup

	t.Cleanup(feeding.Wait)

	for _, source := range s.slow {
		for range s.inFlight {
			feeding.Go(func() {
				for round := 0; round < rounds && t.Context().Err() == nil; round++ {
					msg := message.NewMessage(watermill.NewUUID(), nil)
					source <- msg

					select {
					case <-msg.Acked():
					case <-msg.Nacked():
						t.Error("a message of the backlog was nacked")
					}
				}
			})
		}
	}
}
