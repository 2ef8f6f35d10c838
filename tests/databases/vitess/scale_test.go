//go:build vitess

package vitess_test

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

//nolint:paralleltest // it turns on the servers' query log
func TestEventTouchesOneShard(t *testing.T) {
	newService(t, shop, "integer").requireWorkPerEvent(t, []string{"-80", "80-"})
}

// requireWorkPerEvent fails unless an event costs its claim, and with TxFromContext a check of that claim, on its own shard only.
func (s *shardedService) requireWorkPerEvent(t *testing.T, shards []string) {
	t.Helper()
	s.requireStatements(t, shards, viaDB, 1)
	s.requireStatements(t, shards, viaTx, 2)
}

// requireStatements counts the statements on the inbox's tables in each MySQL's query log.
func (s *shardedService) requireStatements(t *testing.T, shards []string, via access, perEvent int) {
	t.Helper()

	prefix, handler := fmt.Sprint(via, len(shards), "-"), s.ib.Middleware(s.chargeVia(via))
	deliver(t, handler, orders("warm-"+prefix, 100)...)

	for _, shard := range shards {
		db := s.keyspace.behind(t, shard)
		db.Exec(t, "TRUNCATE mysql.general_log")
		db.Exec(t, "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON")
	}

	require.Equal(t, "failures", deliver(t, handler, orders(prefix, 200)...), 0)

	for _, shard := range shards {
		db := s.keyspace.behind(t, shard)
		db.Exec(t, "SET GLOBAL general_log = OFF")

		events := db.Int(t, "SELECT COUNT(*) FROM "+s.charges+" WHERE event LIKE ?", prefix+"%")
		statements := db.Int(t, `SELECT COUNT(*) FROM mysql.general_log
			WHERE CONVERT(argument USING latin1) RLIKE ? AND argument NOT LIKE '%1 != 1%'`, "(into|from|update) "+s.table+"[ (_]") // 1 != 1 prepares a statement
		t.Logf("%s, shard %s of %d: %d events, %d statements of the inbox", via, shard, len(shards), events, statements)
		require.Equal(t, "the shard has events", events > 0, true)
		require.Equal(t, "statements on shard "+shard, statements, perEvent*events)
	}
}

// BenchmarkRate compares a handler with and without an inbox, in alternating rounds on two shards that sync their commits.
// db-ratio is for Inbox.DB, and tx-ratio for TxFromContext. bare-ratio is the upper bound: the claim's INSERT alone.
func BenchmarkRate(b *testing.B) {
	const perRound = 500

	s := newService(b, startKeyspace(b, []string{"-80", "80-"}, servers.SyncCommits, "--sync-binlog=1"), "integer")
	s.DB = s.keyspace.open(b, "&interpolateParams=true") // preparing a transaction's first SELECT would involve another shard
	s.ib = s.newInbox(b, s.DB, byCustomer["integer"])

	insert := func(tx dbtx, msg *message.Message) error {
		return s.insertCharge(msg.Context(), tx, customerOf(msg), msg.UUID)
	}
	readAndInsertThree := func(tx dbtx, msg *message.Message) error {
		err := tx.QueryRowContext(msg.Context(), "SELECT MAX(id) FROM "+s.charges+" WHERE customer = ?", customerOf(msg)).Scan(new(sql.NullInt64))

		return errors.Join(err, insert(tx, msg), insert(tx, msg), insert(tx, msg))
	}
	claim := func(tx dbtx, msg *message.Message) error {
		key := inbox.KeyOf(inbox.Event{Consumer: "bare", ID: msg.UUID})
		_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+s.table+" (shard_key, `key`, consumer, source, event_id, event_type, processed_at) "+
			"VALUES (?, ?, 'bare', '', ?, '', UTC_TIMESTAMP(6))", customerOf(msg), key[:], msg.UUID)

		return err
	}
	inPlainTx := func(work func(dbtx, *message.Message) error) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			tx, err := s.BeginTx(msg.Context(), nil)
			if err != nil {
				return nil, err
			}

			return nil, errors.Join(work(tx, msg), tx.Commit())
		}
	}

	for name, work := range map[string]func(dbtx, *message.Message) error{"insert": insert, "order": readAndInsertThree} {
		without := inPlainTx(work)
		bare := inPlainTx(func(tx dbtx, msg *message.Message) error { return errors.Join(claim(tx, msg), work(tx, msg)) })
		with := func(via access) message.HandlerFunc {
			return s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, work(s.target(via, msg), msg) })
		}
		handlers := []message.HandlerFunc{without, with(viaDB), with(viaTx), bare}

		b.Run(name, func(b *testing.B) {
			var seconds [4]float64

			for b.Loop() {
				for i, handler := range handlers {
					messages, start := orders(fmt.Sprint(serial.Add(1), "-"), perRound), time.Now()
					require.Equal(b, "failures", deliver(b, handler, messages...), 0)
					seconds[i] += time.Since(start).Seconds()
				}
			}

			b.ReportMetric(float64(b.N*perRound)/seconds[1], "events/s")
			b.ReportMetric(seconds[0]/seconds[1], "db-ratio")
			b.ReportMetric(seconds[0]/seconds[2], "tx-ratio")
			b.ReportMetric(seconds[0]/seconds[3], "bare-ratio")
		})
	}
}
