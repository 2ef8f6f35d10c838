package cli_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A moving service works on PostgreSQL, then on MariaDB, and on PostgreSQL again. The payload of an event says from which of these
// stays on its handler succeeds. Before, the event waits.
const (
	first, second, third = "1", "2", "3"
	never                = "9" // it becomes a dead letter
)

var toldOfCopying = []string{"version", "processed events copied", "unfinished events copied", "billing"}

type movingService struct {
	broker *gochannel.GoChannel // delivers everything again to each new subscriber
	places map[string]*testdb.DB
	stay   string
	stop   func()

	mu      sync.Mutex
	events  map[string][]string // by payload, in the order in which they were stored
	calls   map[string]int      // of another service
	handled map[string][]string // by payload
}

// withMovingService returns a scene with a service that works on PostgreSQL, and a MariaDB without tables.
func withMovingService(t testing.TB, db *testdb.DB) *scene {
	t.Helper()

	dsn := servers.Addr(t, "mariadb")

	other := testdb.Reopen(t, testdb.MySQL, dsn, db.Schema) // inbox migrate creates it
	t.Cleanup(func() { other.Exec(t, "DROP DATABASE IF EXISTS "+other.Schema) })

	m := &movingService{
		broker: gochannel.NewGoChannel(gochannel.Config{Persistent: true, BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{}),
		places: map[string]*testdb.DB{first: db, second: other, third: db},
		events: make(map[string][]string), calls: make(map[string]int), handled: make(map[string][]string),
	}
	t.Cleanup(func() { require.OK(t, m.broker.Close()) })

	s := &scene{station: newStation(t, db), moving: m}
	require.OK(t, s.ib.Pause(t.Context(), "mailer"))
	require.Equal(t, "outputs", len(m.receipt(t, s.ib, true)), 1)
	m.start(t, first)
	require.OK(t, m.publish(first, second, third, never))
	m.movesTo(s, other)

	return s
}

// movesTo has the commands copy to another database, while events arrive until the service is stopped.
func (m *movingService) movesTo(s *scene, other *testdb.DB) {
	s.moved = other.DSN
	published := running.Go(func() error { return m.publish(first, second, third) })

	s.meanwhile = func(t testing.TB) {
		t.Helper()

		require.OK(t, <-published)
		m.awaitHandled(t)
		m.stop()
	}
}

// publish publishes events with these payloads, one after another.
func (m *movingService) publish(payloads ...string) error {
	for range 5 {
		for _, payload := range payloads {
			msg := message.NewMessage(watermill.NewULID(), []byte(payload))

			m.mu.Lock()
			m.events[payload] = append(m.events[payload], msg.UUID)
			m.mu.Unlock()

			if err := m.broker.Publish("orders", msg); err != nil {
				return err
			}
		}
	}

	return nil
}

// start starts the service in the database of a stay.
func (m *movingService) start(t testing.TB, stay string) {
	t.Helper()

	db := m.places[stay]
	m.stay = stay

	broker := running.SubscriberFunc(m.broker.Subscribe) // outlives its subscribers
	sub, err := newStation(t, db).ib.Subscriber("billing", broker, inbox.WithOrderingKey(func(msg *message.Message) string {
		return string(msg.Payload)
	}))
	require.OK(t, err)

	router := running.NewRouter(t)
	router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) error { return m.handle(db, msg) })

	m.stop = running.Run(t, router)
}

func (m *movingService) handle(db *testdb.DB, msg *message.Message) error {
	_, err := inbox.Once(msg.Context(), "call", func(context.Context) ([]byte, error) {
		m.mu.Lock()
		defer m.mu.Unlock()

		m.calls[msg.UUID]++

		return nil, nil
	})

	payload := string(msg.Payload)

	switch {
	case err != nil:
		return err
	case payload == never:
		return inbox.Reject(msg.Context(), errors.New("no such customer"))
	case payload > m.stay:
		return inbox.RetryAfter(msg.Context(), 50*time.Millisecond, errors.New("not yet"))
	}

	err = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
		return db.WriteEffect(msg.Context(), tx, msg.UUID)
	})
	if err == nil {
		m.mu.Lock()
		defer m.mu.Unlock()

		m.handled[payload] = append(m.handled[payload], msg.UUID)
	}

	return err
}

// awaitHandled waits until all events are handled that can be.
func (m *movingService) awaitHandled(t testing.TB) {
	t.Helper()

	for payload := range m.places {
		if payload <= m.stay {
			require.Eventually(t, "events "+payload+" are handled", func() bool {
				m.mu.Lock()
				defer m.mu.Unlock()

				return len(m.handled[payload]) == len(m.events[payload])
			})
		}
	}
}

// receipt returns the outputs of an event that the middleware handles.
func (m *movingService) receipt(t testing.TB, ib *inbox.Inbox, isNew bool) []*message.Message {
	t.Helper()

	outputs, err := ib.Middleware(func(*message.Message) ([]*message.Message, error) {
		require.Equal(t, "the event is new", true, isNew)

		return []*message.Message{message.NewMessage("receipt", []byte("12345"))}, nil
	})(message.NewMessage("paid", nil))
	require.OK(t, err)

	return outputs
}

// requireMovedAndBack has the service work in the new database, and moves it back in the same way.
func requireMovedAndBack(t testing.TB, s *scene) {
	t.Helper()

	m, db := s.moving, s.DB
	other := m.places[second]
	other.EffectsTable(t)
	m.start(t, second)

	for _, table := range []string{"inbox", "inbox_outputs", "inbox_payloads", "inbox_steps", "inbox_upkeep", "inbox_migrations"} {
		db.Exec(t, "DROP TABLE "+db.Table(table))
	}

	back := &scene{station: &station{DB: other}}
	m.movesTo(back, db)

	guide := readGuide(t)
	i := slices.IndexFunc(guide, func(s section) bool { return s.title == "Another kind of database" })
	back.follow(t, guide[i].commands, toldOfCopying)

	m.start(t, third)
	m.awaitHandled(t)

	ib := newStation(t, db).ib
	require.Equal(t, "outputs", len(m.receipt(t, ib, false)), 1)

	stats, err := ib.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "paused", stats.Paused, []string{"mailer"})

	require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), len(m.events[never]))
	m.stop()

	effects := db.Effects(t)
	for event, n := range other.Effects(t) {
		effects[event] += n
	}

	for payload := range m.places {
		require.Equal(t, "handled events "+payload, m.handled[payload], m.events[payload])

		for _, event := range m.events[payload] {
			require.Equal(t, "effects of "+event, effects[event], 1)
			require.Equal(t, "calls for "+event, m.calls[event], 1)
		}
	}
}

func TestCopyThatIsRefused(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "says why in one line, and changes nothing", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")

		other := &station{DB: testdb.Open(t, testdb.SQLite)}
		other.Exec(t, "CREATE TABLE others (id integer)") // which makes the file

		refused := func(wantCode int, dsn string, words ...string) {
			t.Helper()

			for _, args := range [][]string{{"copy"}, {"copy", "--stopped"}} {
				c := s.command(args...)
				c.Env = append(c.Env, "INBOX_NEW_DSN="+dsn, "INBOX_NEW_TABLE=inbox")

				if dsn == s.dsn() {
					c.Env = append(c.Env, "INBOX_NEW_TABLE="+s.Inbox())
				}

				_, complaint := run(t, c, wantCode)
				requireLine(t, complaint, words...)
			}
		}

		refused(usage, "", "INBOX_NEW_DSN")
		refused(failed, other.dsn(), "the new database", "no inbox", "inbox migrate")
		refused(failed, s.dsn(), "the same")

		other.Exec(t, "CREATE TABLE inbox_upkeep (duty TEXT)")
		refused(failed, other.dsn(), "the new database", "inbox_upkeep", "is not an inbox's")
		other.Exec(t, "DROP TABLE inbox_upkeep")

		newStation(t, other.DB).bury(t, "e2")
		refused(failed, other.dsn(), "unfinished events")
	})
}
