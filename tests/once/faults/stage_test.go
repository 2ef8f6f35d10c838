package faults_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// stage is a database for the events of one scenario.
type stage struct {
	scenario

	t         *testing.T
	db        *testdb.DB
	connector *faultdriver.Connector
	values    context.Context
	events    int
}

const outputsPerEvent = 2

func newStage(t *testing.T, engine testdb.Engine, s scenario, values context.Context) *stage {
	t.Helper()

	db := testdb.Open(t, engine)
	db.New(t)
	db.EffectsTable(t)
	db.Exec(t, "CREATE TABLE "+db.Table("outbox")+" (event text NOT NULL, uuid text NOT NULL)")

	connector := connect(t, db)
	if s.cancelled {
		connector.Disguise = context.Canceled
	}

	return &stage{scenario: s, t: t, db: db, connector: connector, values: values}
}

func (s *stage) newEvent() string {
	s.events++

	return fmt.Sprintf("event-%d", s.events)
}

func connect(t *testing.T, db *testdb.DB) *faultdriver.Connector {
	t.Helper()

	// The server never crashes here, so commits need not reach the disk. Nothing runs concurrently either, so anything
	// that waits for a lock waits for a transaction that was left open by mistake.
	parameter := "&synchronous_commit=off&lock_timeout=10000"

	switch db.Engine {
	case testdb.SQLite:
		parameter = ""
	case testdb.MySQL:
		parameter = "&innodb_lock_wait_timeout=10"
	}

	c, err := faultdriver.Wrap(db.Engine.Driver, db.DSN+parameter)
	require.OK(t, err)

	t.Cleanup(func() { require.OK(t, c.CloseIdle()) })

	return c
}

// requireLogged fails the test if the router would not log a delivery's error. No handler of this suite returns a
// cancellation, and no message is cancelled.
func requireLogged(t *testing.T, err error) {
	t.Helper()

	if errors.Is(err, context.Canceled) {
		t.Errorf("the router would not log this failure: %v", err)
	}
}

// handle calls write, and reports its failure as a fault. A handler's own cancellation would be quiet without the inbox too.
func (s *stage) handle(msg *message.Message) ([]*message.Message, error) {
	outputs, err := s.write(msg)
	if s.cancelled && errors.Is(err, context.Canceled) {
		return nil, fmt.Errorf("%w: %s", faultdriver.ErrInjected, err.Error())
	}

	return outputs, err
}

// write writes one effect with the transaction and one in a savepoint, and returns outputs that are different in each
// run.
func (s *stage) write(msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()
	insert := s.db.Bind("INSERT INTO " + s.db.Table("effects") + " (event, note) VALUES ($1, $2)")

	tx, ok := inbox.TxFromContext(ctx)
	if !ok {
		return nil, fmt.Errorf("no transaction")
	}

	if _, err := tx.ExecContext(ctx, insert, msg.UUID, "transaction"); err != nil {
		return nil, err
	}

	err := inbox.InTx(ctx, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, insert, msg.UUID, "savepoint")

		return err
	})
	if err != nil {
		return nil, err
	}

	out := make([]*message.Message, outputsPerEvent)
	for i := range out {
		out[i] = message.NewMessage(watermill.NewUUID(), []byte("made by run "+watermill.NewUUID()))
		out[i].Metadata.Set("event", msg.UUID)
	}

	return out, nil
}

// newOutbox returns a publisher that writes to a table.
func (s *stage) newOutbox(tx *sql.Tx) (message.Publisher, error) {
	insert := s.db.Bind("INSERT INTO " + s.db.Table("outbox") + " (event, uuid) VALUES ($1, $2)")

	return running.PublisherFunc(func(_ string, messages ...*message.Message) error {
		for _, msg := range messages {
			if _, err := tx.ExecContext(context.Background(), insert, msg.Metadata.Get("event"), msg.UUID); err != nil {
				return err
			}
		}

		return nil
	}), nil
}

// requireOnce fails unless each event of the stage has its effects exactly once.
func (s *stage) requireOnce() {
	s.t.Helper()

	want := map[string]int{"effects": 2, "inbox": 1, "inbox_outputs": 1, "outbox": 0}
	if s.outbox {
		want["inbox_outputs"], want["outbox"] = 0, outputsPerEvent
	}

	column := map[string]string{"effects": "event", "inbox": "event_id", "outbox": "event"}

	for table, rows := range want {
		if n := s.db.Count(s.t, table); n != rows*s.events {
			s.t.Errorf("%d rows in %s for %d events, want %d", n, table, s.events, rows*s.events)
		}

		if column := column[table]; column != "" && rows > 0 {
			once := fmt.Sprintf("SELECT count(*) FROM (SELECT 1 FROM %s GROUP BY %s HAVING count(*) = %d) AS once",
				s.db.Table(table), column, rows)
			if n := s.db.Int(s.t, once); n != s.events {
				s.t.Errorf("%d of %d events have %d rows in %s", n, s.events, rows, table)
			}
		}
	}

	if n := s.db.Int(s.t, "SELECT count(*) FROM (SELECT DISTINCT event, note FROM "+s.db.Table("effects")+") AS kinds"); n != 2*s.events {
		s.t.Errorf("%d different effects of %d events, want two each", n, s.events)
	}
}
