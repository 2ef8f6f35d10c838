package faults_test

import (
	"bytes"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// process simulates a process: it has its own connections and inbox.
type process struct {
	db    *sql.DB
	inbox *inbox.Inbox
}

func (s *stage) start() process {
	s.t.Helper()

	// Each inbox would report the unknown driver and the injected outages, which hides a failure among thousands of lines.
	opts := append(running.Batching(), inbox.WithTable(s.db.Inbox()), inbox.WithLogger(watermill.NopLogger{}))
	if s.unprepared {
		opts = append(opts, inbox.WithoutPreparedStatements())
	}

	if s.outbox {
		opts = append(opts, inbox.WithOutbox(s.newOutbox))
	}

	db := sql.OpenDB(s.connector)
	db.SetMaxOpenConns(poolSize)

	// TestMain and package testdb postpone two timers by an hour. Each keeps its inbox in memory, and all pairs of faults
	// would need gigabytes.
	if !s.longLived {
		reset := timing.Set(db, func(d *timing.Durations) { d.Forget, d.Settle = 30*time.Second, 30*time.Second })
		defer reset()
	}

	ib, err := inbox.New(db, s.db.Engine.Dialect, opts...)
	require.OK(s.t, err)

	return process{db, ib}
}

func (p process) stop(t *testing.T) {
	t.Helper()

	if n := p.db.Stats().InUse; n > 0 {
		t.Errorf("%d connections were not given back", n)
	}

	requireEmptyGate(t, p.db)

	_ = p.db.Close() // fails if a fault has broken a connection
}

// run delivers a new event until it is acked, then a duplicate of it, and then another event. It returns how many
// boundaries there were until the first ack.
func (s *stage) run(faults ...faultdriver.Fault) (boundaries int) {
	s.t.Helper()

	event := s.newEvent()
	sent := &outputs{}

	p := s.start()
	defer func() { p.stop(s.t) }()

	s.connector.Arm()
	s.prepare(p, event, sent)

	if s.duplicate && !s.warm {
		p.stop(s.t)
		p = s.start()
	}

	s.connector.Arm(faults...)

	fail := func(format string, args ...any) {
		s.t.Helper()
		s.t.Fatalf("event %s, faults %v: %s\nboundaries: %q", event, faults, fmt.Sprintf(format, args...), s.connector.Passed())
	}

	// Each fault may cost one delivery.
	for deliveries := 1; ; deliveries++ {
		before := len(s.connector.Fired())
		err := s.deliver(p, event, sent)
		fired := s.connector.Fired()[before:]

		if err == nil {
			if !s.knowsCommits(faults) {
				fail("acked without knowing that the commit succeeded")
			}

			break
		}

		if len(fired) == 0 || !errors.Is(err, faultdriver.ErrInjected) && !errors.Is(err, driver.ErrBadConn) {
			fail("delivery %d failed for another reason: %v", deliveries, err)
		}

		if s.restart {
			p.stop(s.t)
			p = s.start()
		}
	}

	boundaries = len(s.connector.Passed())

	if n := len(s.connector.Fired()); n != len(faults) {
		fail("%d faults happened", n)
	}

	if err := s.deliver(p, event, sent); err != nil {
		fail("redelivery: %v", err)
	}

	if err := s.deliver(p, s.newEvent(), &outputs{}); err != nil {
		fail("next event: %v", err)
	}

	if err := sent.check(s.outbox); err != nil {
		fail("%v", err)
	}

	return boundaries
}

// knowsCommits reports whether the ledger was asked after every commit that failed. Looking whether the database is back
// has commits of its own, which say nothing about the event.
func (s *stage) knowsCommits(faults []faultdriver.Fault) bool {
	passed := s.connector.Passed()
	asks := func(boundary string) bool {
		return !strings.HasPrefix(boundary, "prepare ") && strings.Contains(boundary, "processed_at") && // unlike the probe
			strings.Contains(strings.ReplaceAll(boundary, "`", `"`), s.db.Table("inbox"))
	}

	for _, f := range faults {
		if f.At <= len(passed) && passed[f.At-1] == "commit" && !slices.ContainsFunc(passed[f.At:], asks) {
			return false
		}
	}

	return true
}

// prepare does what the scenario needs before the faults.
func (s *stage) prepare(p process, event string, sent *outputs) {
	s.t.Helper()

	switch {
	case s.duplicate:
	case s.warm:
		event, sent = s.newEvent(), &outputs{}
	default:
		return
	}

	// The second delivery is a duplicate. After a duplicate, the inbox looks events up before it claims them.
	for range 2 {
		require.OK(s.t, s.deliver(p, event, sent))
	}
}

// deliver delivers an event in a new message, as brokers do. It nacks the message like a router whose publisher fails, so
// that each later delivery must return the outputs again.
func (s *stage) deliver(p process, event string, sent *outputs) error {
	msg := message.NewMessageWithContext(s.values, event, []byte("payload"))

	defer msg.Nack()

	out, err := p.inbox.Middleware(s.handle)(msg)
	requireLogged(s.t, err)

	if err == nil {
		sent.sets = append(sent.sets, out)
	} else if len(out) > 0 {
		return fmt.Errorf("outputs in spite of an error: %w", err)
	}

	return err
}

// outputs are the messages that a router would have tried to publish: one set for each successful delivery.
type outputs struct {
	sets []message.Messages
}

// check fails unless all sets are the same, byte for byte.
func (o *outputs) check(outbox bool) error {
	for _, set := range o.sets {
		if outbox {
			if len(set) > 0 {
				return fmt.Errorf("%d outputs went past the outbox", len(set))
			}

			continue
		}

		if len(set) != outputsPerEvent {
			return fmt.Errorf("%d outputs were sent", len(set))
		}

		for i, msg := range set {
			first := o.sets[0][i]
			if msg.UUID != first.UUID || !bytes.Equal(msg.Payload, first.Payload) || !maps.Equal(msg.Metadata, first.Metadata) {
				return fmt.Errorf("output %d was sent as %s and as %s", i, first.UUID, msg.UUID)
			}
		}
	}

	return nil
}
