package faults_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const eventsPerBatch = 3

// The same seed, so that each run tests the same pairs.
const seed = 20240229

func TestFaultsWhileABatchIsDelivered(t *testing.T) {
	t.Parallel()

	enumerateInBatches(t, scenario{})
}

func TestFaultsThatLookLikeCancellationsWhileABatchIsDelivered(t *testing.T) {
	t.Parallel()

	enumerateInBatches(t, scenario{cancelled: true})
}

func enumerateInBatches(t *testing.T, faults scenario) {
	t.Helper()

	values := running.HandlerContext(t, "invoices")

	for _, engine := range testdb.Sample(t, "", faults.engines(1)...) {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()

			s := newStage(t, engine, faults, values)
			random := rand.New(rand.NewPCG(seed, 0))
			boundaries := s.runBatch()
			pairs := 0

			for at := 1; at <= boundaries; at++ {
				for _, kind := range faultdriver.Kinds {
					first := faultdriver.Fault{At: at, Kind: kind}
					last := s.runBatch(first)

					if at < last && (running.All() || engine == testdb.PQ && !testing.Short()) { // one pair for each first fault
						second := at + 1 + random.IntN(last-at)
						s.runBatch(first, faultdriver.Fault{At: second, Kind: faultdriver.Kinds[random.IntN(len(faultdriver.Kinds))]})
						pairs++
					}
				}
			}

			s.requireOnce()
			t.Logf("%d boundaries, %d pairs of faults", boundaries, pairs)
		})
	}
}

// runBatch delivers new events in one batch, and redelivers each until it is acked. It returns how many boundaries the
// first deliveries had.
func (s *stage) runBatch(faults ...faultdriver.Fault) (boundaries int) {
	s.t.Helper()

	db := sql.OpenDB(s.connector)
	db.SetMaxOpenConns(1)

	ib, err := inbox.New(db, s.db.Engine.Dialect, inbox.WithTable(s.db.Inbox()), inbox.WithBatching(10), inbox.WithLogger(watermill.NopLogger{}))
	require.OK(s.t, err)

	p := process{db, ib}
	defer p.stop(s.t)

	s.connector.Arm()

	entered, open := make(chan struct{}), make(chan struct{})
	handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if msg.UUID != "gate" {
			return s.handle(msg)
		}

		close(entered)
		<-open

		return nil, inbox.ErrSkip
	})

	var (
		deliveries sync.WaitGroup
		events     = make([]string, eventsPerBatch)
		results    = make([]error, eventsPerBatch)
		sent       = make([]outputs, eventsPerBatch)
	)

	deliver := func(ctx context.Context, i int) error {
		msg := message.NewMessageWithContext(ctx, events[i], []byte("payload"))

		defer msg.Nack() // see stage.deliver

		out, err := handler(msg)
		requireLogged(s.t, err)

		if err == nil {
			sent[i].sets = append(sent[i].sets, out)
		}

		return err
	}

	deliveries.Go(func() { _, _ = handler(message.NewMessageWithContext(s.values, "gate", nil)) })
	<-entered

	for i := range events {
		events[i] = s.newEvent()
		ctx, waits := running.NotifyWait(s.values)

		deliveries.Go(func() { results[i] = deliver(ctx, i) })
		<-waits
	}

	s.connector.Arm(faults...)
	close(open)
	deliveries.Wait()

	boundaries = len(s.connector.Passed())

	s.requireLockTimeout(db, faults)

	for i, err := range results {
		for tries := 0; err != nil; tries++ {
			if tries > len(faults) || !errors.Is(err, faultdriver.ErrInjected) && !errors.Is(err, driver.ErrBadConn) {
				s.t.Fatalf("event %s, faults %v: %v\nboundaries: %q", events[i], faults, err, s.connector.Passed())
			}

			err = deliver(s.values, i)
		}

		if err := errors.Join(deliver(s.values, i), sent[i].check(false)); err != nil { // a redelivery
			s.t.Fatalf("event %s, faults %v: %v\nboundaries: %q", events[i], faults, err, s.connector.Passed())
		}
	}

	return boundaries
}

// requireLockTimeout fails if a claim of a batch, which waits for a shorter time, has left that in the session. Connections that were
// given up are used again here.
func (s *stage) requireLockTimeout(db *sql.DB, faults []faultdriver.Fault) {
	s.t.Helper()

	if s.db.Engine != testdb.MySQL {
		return
	}

	passed, timeout := s.connector.Passed(), 0
	require.OK(s.t, db.QueryRowContext(s.values, "SELECT @@innodb_lock_wait_timeout").Scan(&timeout))

	if timeout != 10 && !slices.Contains(passed, "connect") {
		s.t.Fatalf("faults %v: the session's lock timeout is %d s, not 10\nboundaries: %q", faults, timeout, passed)
	}

	_, err := db.ExecContext(s.values, "SET innodb_lock_wait_timeout = 10, autocommit = 1")
	require.OK(s.t, err)
}
