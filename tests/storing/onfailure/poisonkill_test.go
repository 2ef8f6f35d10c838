package onfailure_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const poisonVariable = "INBOX_TEST_POISON_CHILD"

// poisonSpec configures a process whose events all fail.
type poisonSpec struct {
	process.Database

	Arrivals        []string // the ids that the broker delivers
	DiesInHandler   bool
	DiesInPublisher bool
}

func killThisProcess() error {
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		return err
	}

	select {}
}

func (p poisonSpec) handle(msg *message.Message) error {
	if p.DiesInHandler {
		return killThisProcess()
	}

	return inbox.Reject(msg.Context(), errNoCustomer)
}

// publish is the poison topic's publisher. It prints a line for each copy.
func (p poisonSpec) publish(topic string, messages ...*message.Message) error {
	if p.DiesInPublisher {
		return killThisProcess()
	}

	for _, msg := range messages {
		fmt.Printf("%s: %s, %s, %s\n", topic, msg.UUID, msg.Payload, msg.Metadata[middleware.ReasonForPoisonedKey])
	}

	return nil
}

func (p poisonSpec) run() error {
	db, err := p.Open()
	if err != nil {
		return err
	}

	timing.Set(db.DB, func(d *timing.Durations) {
		d.Poll = 20 * time.Millisecond
		d.Resend = 300 * time.Millisecond
	})

	ib, err := db.NewInbox(inbox.WithLogger(watermill.NopLogger{}))
	if err != nil {
		return err
	}

	publisher, err := ib.Publisher("events", running.PublisherFunc(p.publish))
	if err != nil {
		return err
	}

	broker := make(running.Broker, len(p.Arrivals))
	for _, id := range p.Arrivals {
		broker <- newOrder(id)
	}

	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddPlugin(ib.Plugin)

	_, err = ib.AddConsumerHandler(router, billing, orders, broker, p.handle,
		inbox.WithMaxAttempts(2), inbox.WithLease(30*time.Second), inbox.WithPoisonQueue(publisher, "poison"))
	if err != nil {
		return err
	}

	return router.Run(context.Background())
}

// requireAnnouncement waits for a child's only copy, which must have these words.
func requireAnnouncement(t *testing.T, s *station, child *process.Process, words ...string) {
	t.Helper()
	require.ErrorNames(t, errors.New(require.Await(t, "the copy", child.Lines)), words...)
	require.Eventually(t, "the copy's record is deleted", func() bool { return s.Count(t, "inbox") == 1 })
	require.Equal(t, "saved copies", s.Count(t, "inbox_outputs"), 0)
	require.Equal(t, "dead letters", len(s.dead(t)), 1)
	child.Kill(t)
	require.Equal(t, "a further copy", <-child.Lines, "")
}

func TestPoisonCopyAfterSIGKILL(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.PGX, testdb.MySQL, testdb.SQLite}

	testdb.ForEach(t, engines, "announces a message that kills the process", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.storeBacklog(t, 1)

		spec := poisonSpec{Database: process.DatabaseOf(db), DiesInHandler: true}
		child := process.Start(t, poisonVariable, spec)

		for range 2 { // each attempt kills a process
			require.Equal(t, "end", child.AwaitEnd(t), "signal: killed")
			require.Equal(t, "an early copy", <-child.Lines, "")
			s.expireLeases(t)

			child = process.Start(t, poisonVariable, spec)
		}

		requireAnnouncement(t, s, child, "poison: e0, order e0, ", "the process died")
	})

	for name, c := range map[string]struct{ id, want string }{
		"is sent by the next process, for a rejected message":      {"e0", "poison: e0, order e0, "},
		"is sent by the next process, for a message without an id": {"", ", order , "},
	} {
		testdb.ForEach(t, engines, name, func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			healthy := poisonSpec{Database: process.DatabaseOf(db)}
			dying := healthy
			dying.Arrivals = []string{c.id}
			dying.DiesInPublisher = true

			require.Equal(t, "end", process.Start(t, poisonVariable, dying).AwaitEnd(t), "signal: killed")
			require.Equal(t, "dead letters before the publish", len(s.dead(t)), 1)
			requireAnnouncement(t, s, process.Start(t, poisonVariable, healthy), c.want, s.dead(t)[0].LastError)
		})
	}
}
