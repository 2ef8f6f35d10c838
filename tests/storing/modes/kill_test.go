package modes_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/storing/modes/broker"
)

// A service with a real broker is killed in one mode and started in the other, several times. Then it runs in both
// modes at the same time, until one of the processes is killed.
func TestKilledProcessesInAlternatingModes(t *testing.T) {
	t.Parallel()

	for _, test := range []struct {
		broker broker.Broker
		engine testdb.Engine
		byInTx bool
	}{
		{broker.RabbitMQ, testdb.PQ, false},
		{broker.RabbitMQ, testdb.SQLite, true},
		{broker.Kafka, testdb.PGX, false},
		{broker.NATS, testdb.MySQL, true},
		{broker.NATS, testdb.SQLite, false},
	} {
		if !servers.Included(t, test.broker.Name) || len(testdb.Included(t, test.engine)) == 0 {
			continue
		}

		t.Run(test.broker.Name+" "+test.engine.Name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, test.engine)
			db.New(t)

			s := newKilled(t, db, test.broker)
			s.spec.ByInTx = test.byInTx

			const perLife = 8

			var ids []string

			for _, life := range []struct {
				mode  mode
				hang  point
				after int64
			}{
				{sameTx, afterCommit, 4}, // the event is not acked, and its invoice not published
				{stored, beforeCommit, 4},
				{sameTx, beforeCommit, 4},
				{stored, afterCommit, 4},
				{sameTx, afterCommit, 2},
			} {
				s.send(t, ids...)
				fresh := numbered(1+len(ids), perLife) // because all older events may be stored
				s.send(t, fresh...)
				ids = append(ids, fresh...)

				p := s.start(t, life.mode, life.hang, life.after)
				require.Equal(t, "the child", require.Await(t, "a point to kill it", p.Lines), "hangs "+string(life.hang))
				p.Kill(t)
			}

			more := numbered(1+len(ids), perLife)
			s.send(t, more...)
			ids = append(ids, more...)

			doomed := s.start(t, stored, nowhere, 0)
			last := s.start(t, storesFailures, nowhere, 0)
			before := len(db.Effects(t))
			require.Eventually(t, "one of them works on", func() bool { return len(db.Effects(t)) > before })
			doomed.Kill(t)
			s.send(t, ids...)
			s.send(t, "last")

			require.Eventually(t, "the last one is handled", func() bool { return db.Effects(t)["last"] == 1 })
			s.AwaitEmptyQueue(t)

			all := append(ids, "last")
			s.requirePublished(t, all...)
			s.RequireOnce(t, all...)
			last.Stop(t)
			s.RequireOnce(t, all...)
		})
	}
}

// killed is a service with a real broker whose processes are killed.
type killed struct {
	*world
	spec childSpec
}

func newKilled(t *testing.T, db *testdb.DB, b broker.Broker) *killed {
	t.Helper()

	s := &killed{
		world: &world{DB: db},
		spec: childSpec{
			Database: process.DatabaseOf(db), Topic: b.NewTopic(t), Invoices: b.NewTopic(t),
		},
	}
	sub, err := s.spec.Invoices.Subscriber()
	running.CloseLater(t, sub, err)

	s.published = running.Collect(t, sub, s.spec.Invoices.Name)

	return s
}

func (s *killed) send(t *testing.T, ids ...string) {
	t.Helper()
	s.spec.Topic.Send(t, newOrders(ids)...)
}

func (s *killed) start(t *testing.T, m mode, hang point, after int64) *process.Process {
	t.Helper()

	spec := s.spec
	spec.Mode, spec.Hang, spec.HangAfter = m, hang, after

	return process.Start(t, childVariable, spec)
}
