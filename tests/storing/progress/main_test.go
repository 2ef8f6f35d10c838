// Package progress_test tests that events keep their order and their writes through a SIGKILL, and get through a slow link.
package progress_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	childVariable = "INBOX_TEST_HANGING_SERVICE"
	lease         = 3 * time.Second
)

var errHangs = errors.New("the handler hangs")

func TestMain(m *testing.M) {
	process.Main(childVariable, child.run)
	running.SetParallel(8) // the cases mostly wait
	m.Run()
}

// child is a service in another process, whose handler hangs in an event.
type child struct {
	process.Database

	Stores    bool          // it has a Subscriber
	Lease     time.Duration // 0: lease
	Events    []string
	HangsAt   string
	Statement string // precedes the hang, unless it is empty
}

func (c child) run() error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox()
	if err != nil {
		return err
	}

	orders, router := running.NewBroker(), message.NewDefaultRouter(nil)

	var sub message.Subscriber = orders

	if c.Stores {
		if sub, err = ib.Subscriber("billing", orders, inbox.WithLease(cmp.Or(c.Lease, lease))); err != nil {
			return err
		}
	}

	router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) (err error) {
		if msg.UUID != c.HangsAt {
			return db.WriteEffect(msg.Context(), ib.DB(), msg.UUID)
		}

		if c.Statement != "" {
			_, err = ib.DB().ExecContext(msg.Context(), c.Statement)
		}

		if msg.Context().Err() != nil { // the inbox repeats the handler at another isolation level
			return err
		}

		fmt.Println(cmp.Or(err, errHangs))

		return process.UntilStopped()
	}).AddMiddleware(ib.Middleware)

	go func() {
		for _, id := range c.Events {
			orders <- message.NewMessage(id, nil)
		}
	}()

	return router.Run(context.Background())
}

// start returns once the handler hangs.
func (c child) start(t *testing.T, db *testdb.DB) *process.Process {
	t.Helper()

	db.New(t) // creates the tables
	c.Database = process.DatabaseOf(db)

	started := process.Start(t, childVariable, c)
	require.Equal(t, "the child's line", require.Await(t, "the child", started.Lines), errHangs.Error())

	return started
}

// service is an instance in the test's process.
type service struct {
	*fixture.Service

	orders  running.Broker
	handled chan string
}

// serve runs the handler billing. With options, it has a Subscriber.
func serve(t *testing.T, db *testdb.DB, opts ...inbox.SubscriberOption) *service {
	t.Helper()

	s := &service{fixture.New(t, db), running.NewBroker(), make(chan string, 1000)}
	router := running.NewRouter(t)

	var sub message.Subscriber = s.orders

	if opts != nil {
		var err error

		sub, err = s.Inbox.Subscriber("billing", s.orders, opts...)
		require.OK(t, err)
	}

	router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) error {
		s.handled <- msg.UUID

		return s.Write(msg.Context(), msg.UUID)
	}).AddMiddleware(s.Inbox.Middleware)
	running.Run(t, router)

	return s
}

func (s *service) requireOrder(t *testing.T, want []string) {
	t.Helper()

	var got []string
	for range want {
		got = append(got, require.Await(t, "a call", s.handled))
	}

	require.Equal(t, "the order", got, want)
}
