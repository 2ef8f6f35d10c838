package onfailure_test

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// countedShop returns a shop with one connection, and the connector that records the driver's calls.
func countedShop(t *testing.T, db *testdb.DB) (*shop, *faultdriver.Connector) {
	t.Helper()

	connector, err := faultdriver.Wrap(db.Engine.Driver, db.DSN)
	require.OK(t, err)

	counted := &testdb.DB{DB: sql.OpenDB(connector), Engine: db.Engine, DSN: db.DSN, Schema: db.Schema}
	t.Cleanup(func() { require.OK(t, errors.Join(counted.Close(), connector.CloseIdle())) })
	counted.SetMaxOpenConns(1)

	s := newShop(t, counted)
	counted.SetTiming(t, func(d *timing.Durations) { d.Poll = time.Hour })

	return s, connector
}

// deliverLine delivers messages of one key as a preset does. They share a transaction, because a first message keeps the only
// connection until the inbox has all of them.
func deliverLine(t *testing.T, p shopProcess, release chan<- struct{}, round, n int) {
	t.Helper()

	var (
		line   []*message.Message
		ticket = ordering.Start("a")
	)

	for i := range n {
		msg, next := message.NewMessage(fmt.Sprint("a", round, "-", i), nil), make(chan struct{})
		ticket = ticket.Next()
		msg.SetContext(ticket.NewContext(t.Context(), msg, func() { close(next) }))
		line = append(line, msg)

		p.Broker <- msg
		require.Await(t, "the inbox to have "+msg.UUID, next)
	}

	release <- struct{}{}

	for _, msg := range line {
		require.Await(t, "the ack of "+msg.UUID, msg.Acked())
	}
}

// withoutPolling removes the transactions that insert nothing from the calls of one connection. A new subscription looks for
// pauses and stored messages at a moment of its own, so a recording can also begin or end inside such a transaction.
func withoutPolling(calls []string) (kept []string) {
	var pending []string // the calls since the last transaction began or ended

	for _, call := range calls {
		switch call {
		case "begin":
			kept, pending = append(kept, pending...), []string{call}
		case "commit", "rollback":
			if slices.ContainsFunc(pending, func(call string) bool { return strings.Contains(call, "INSERT") }) {
				kept = append(append(kept, pending...), call)
			}

			pending = nil
		default:
			pending = append(pending, call)
		}
	}

	if !slices.Contains(pending, "begin") {
		kept = append(kept, pending...)
	}

	return kept
}

func TestRoundTripsOfAFreshMessageWithAKey(t *testing.T) {
	t.Parallel()

	// fewest returns the driver's calls in the cheapest of some rounds. The first rounds prepare statements.
	fewest := func(connector *faultdriver.Connector, deliver func(round int)) (calls []string) {
		for round := range 6 {
			connector.Arm()
			deliver(round)

			if passed := withoutPolling(connector.Passed()); calls == nil || len(passed) < len(calls) {
				calls = passed
			}
		}

		return calls
	}

	testdb.ForEach(t, testdb.All, "are those without a key", func(t *testing.T, db *testdb.DB) {
		count := func(db *testdb.DB, opts ...inbox.SubscriberOption) []string {
			s, connector := countedShop(t, db)
			p := s.newProcess(t, inbox.WithBatching(1)).serve(t, s.handle, opts...)

			return fewest(connector, func(round int) { p.DeliverIDs(t, fmt.Sprint("a", round)) })
		}

		without, with, extra := count(db), count(testdb.Open(t, db.Engine), holdByLetter...), 0
		if db.Engine.Dialect == inbox.MySQL && db.Int(t, "SELECT @@version LIKE '%MariaDB%'") == 0 {
			extra = 1
		}

		require.Equal(t, "a transaction was recorded", slices.Contains(without, "commit"), true)
		require.Equal(t, fmt.Sprintf("further calls in %q than in %q", with, without), len(with)-len(without), extra)
	})

	// The sizes of batches vary, so this looks for statements that test keys without claiming.
	testdb.ForEach(t, testdb.All, "in a batch include no test of the key, except one per transaction on MySQL", func(t *testing.T, db *testdb.DB) {
		s, connector := countedShop(t, db)
		release := make(chan struct{})
		p := s.newProcess(t, inbox.WithBatching(8)).serve(t, func(msg *message.Message) error {
			if strings.HasSuffix(msg.UUID, "-0") {
				<-release
			}

			return nil
		})

		const line = 5

		var transactions, claims, lookups int

		calls := fewest(connector, func(round int) { deliverLine(t, p, release, round, line) })
		for _, call := range calls {
			switch tests := strings.Contains(call, "ordering_key"); {
			case call == "begin":
				transactions++
			case tests && strings.Contains(call, "INSERT INTO"):
				claims++
			case tests:
				lookups++
			}
		}

		if transactions == 0 || transactions >= line {
			t.Errorf("%d messages took %d transactions", line, transactions)
		}

		require.Equal(t, fmt.Sprintf("tests of the key in %.80q", calls), claims+lookups, transactions)

		if db.Engine.Dialect != inbox.MySQL {
			require.Equal(t, "tests outside a claim", lookups, 0)
		}
	})
}

func TestClaimWithAKey(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "keeps no message from being stored, and fixes no snapshot", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "b1")
		started, release, seen := make(chan struct{}), make(chan struct{}), -1
		p := s.newProcess(t, inbox.WithBatching(1)).serve(t, func(msg *message.Message) error {
			if msg.UUID != "a1" {
				return s.handle(msg)
			}

			close(started)
			<-release

			tx, _ := inbox.TxFromContext(msg.Context())

			return tx.QueryRowContext(msg.Context(), "SELECT count(*) FROM "+s.Table("effects")).Scan(&seen)
		}, inbox.WithStoreOnFailure(), byLetter)

		slow := message.NewMessage("a1", nil)
		p.Broker <- slow
		require.Await(t, "the slow handler", started)

		p.DeliverIDs(t, "b1", "b2")
		s.Exec(t, "INSERT INTO "+s.Table("effects")+" (event) VALUES ('meanwhile')")
		close(release)
		require.Await(t, "the ack", slow.Acked())
		require.Equal(t, "rows that the slow handler sees", seen, 1)
	})

	if !running.Slow(t) {
		return
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "scans no backlog, although its plan was made for an empty table", func(
		t *testing.T, db *testdb.DB,
	) {
		s, _ := countedShop(t, db)
		payloads, scans := s.Table("inbox_payloads"), -1
		p := s.newProcess(t)
		db.Exec(t, "VACUUM ANALYZE "+payloads)

		p.serve(t, func(msg *message.Message) error {
			tx, _ := inbox.TxFromContext(msg.Context())

			return tx.QueryRowContext(msg.Context(), "SELECT pg_stat_get_xact_tuples_returned($1::regclass)", payloads).Scan(&scans)
		}, holdByLetter...)

		p.DeliverIDs(t, "a1", "a2", "a3", "a4", "a5", "a6", "a7", "a8") // PostgreSQL keeps a plan from the sixth time on
		db.Exec(t, "INSERT INTO "+payloads+` (key, queue, ordering_key, attempts, message)
			SELECT md5(i::text)::uuid, md5('')::uuid, i, 0, '' FROM generate_series(1, 1000) AS i`)
		p.DeliverIDs(t, "a9")
		require.Equal(t, "rows that the claim has scanned", scans, 0)
	})
}
