package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const billing = "billing"

// station is a handler behind an inbox that batches. Its pool has one connection, so there is one transaction at a
// time.
type station struct {
	db   *testdb.DB // another pool on the same database
	pool *testdb.DB
	ib   *inbox.Inbox
	mw   message.HandlerFunc
	then func(run int, msg *message.Message) ([]*message.Message, error) // called after the effect is written; may be nil

	*tally
}

// tally counts the runs of a handler. It is safe for concurrent use.
type tally struct {
	mu   sync.Mutex
	runs map[string]int
	txs  map[string]*sql.Tx // of the last run of each event
}

func newTally() *tally { return &tally{runs: make(map[string]int), txs: make(map[string]*sql.Tx)} }

func newStation(t testing.TB, db *testdb.DB, opts ...inbox.Option) *station {
	t.Helper()

	s := &station{db: db, pool: another(t, db), tally: newTally()}
	s.pool.SetMaxOpenConns(1)
	s.ib = s.pool.New(t, append([]inbox.Option{
		inbox.WithBatching(100), fixture.Consumer(billing),
	}, opts...)...)
	s.mw = s.ib.Middleware(s.handle)

	t.Cleanup(func() { require.OK(t, s.ib.DB().Close()) })

	return s
}

// another opens the same database with a pool of its own, as another process does.
func another(t testing.TB, db *testdb.DB) *testdb.DB {
	t.Helper()

	return testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
}

func (s *station) handle(msg *message.Message) ([]*message.Message, error) {
	if gate := gateOf(msg.Context()); gate != nil {
		close(gate.entered)
		<-gate.open

		return nil, inbox.ErrSkip
	}

	tx, _ := inbox.TxFromContext(msg.Context())
	run := s.note(msg.UUID, tx)

	if err := effect(s.db, msg); err != nil {
		return nil, err
	}

	if s.then == nil {
		return nil, nil
	}

	return s.then(run, msg)
}

func (s *tally) note(id string, tx *sql.Tx) (run int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.runs[id]++
	s.txs[id] = tx

	return s.runs[id]
}

// effect writes a row for the message's event.
func effect(db *testdb.DB, msg *message.Message) error {
	ev, _ := inbox.EventFromContext(msg.Context())

	return db.WriteEffectInTx(context.WithoutCancel(msg.Context()), ev.ID)
}

func (s *tally) requireRuns(t testing.TB, want map[string]int) {
	t.Helper()

	s.mu.Lock()
	defer s.mu.Unlock()
	require.Equal(t, "runs of the handler", s.runs, want)
}

// requireShared fails unless the last runs for these events were in the same transaction.
func (s *tally) requireShared(t testing.TB, ids ...string) {
	t.Helper()

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, id := range ids {
		if s.txs[id] == nil || s.txs[id] != s.txs[ids[0]] {
			t.Fatalf("events %s and %s have not shared a transaction", ids[0], id)
		}
	}
}

func (s *station) requireRecorded(t testing.TB, want int) {
	t.Helper()
	require.Equal(t, "recorded events", s.db.Count(t, "inbox"), want)
}

func (s *station) requireIdle(t testing.TB) {
	t.Helper()
	require.Eventually(t, "no connection is in use", func() bool { return s.pool.Stats().InUse == 0 })
}

// result is what the middleware returned.
type result struct {
	outputs  []*message.Message
	err      error
	panicked any
}

// deliver passes a message to the middleware.
func (s *station) deliver(msg *message.Message) (r result) {
	defer func() { r.panicked = recover() }()

	r.outputs, r.err = s.mw(msg)

	return r
}

func (s *station) deliverAsync(msg *message.Message) chan result {
	done := make(chan result, 1)

	go func() { done <- s.deliver(msg) }()

	return done
}

// block makes the handler of an event wait until release is closed.
func (s *station) block(id string) (began, release chan struct{}) {
	began, release = make(chan struct{}), make(chan struct{})
	s.then = only(id, func(int, *message.Message) ([]*message.Message, error) {
		close(began)
		<-release

		return nil, nil
	})

	return began, release
}

// together delivers messages at the same time: all of them wait for a transaction before the first is handled.
func (s *station) together(t testing.TB, messages ...*message.Message) []result {
	t.Helper()

	q := s.enqueue(t, messages...)
	q.start(t)

	return q.results(t)
}

// queue is a set of messages that wait for a transaction, until start is called.
type queue struct {
	gate   *gate
	passed chan result
	done   []chan result
}

func (s *station) enqueue(t testing.TB, messages ...*message.Message) *queue {
	t.Helper()

	q := &queue{gate: &gate{entered: make(chan struct{}), open: make(chan struct{})}}
	ctx := context.WithValue(context.Background(), gateKey{}, q.gate)
	q.passed = s.deliverAsync(message.NewMessageWithContext(ctx, "gate-"+watermill.NewUUID(), nil))

	require.Await(t, "the gate's handler", q.gate.entered)

	for _, msg := range messages {
		q.done = append(q.done, s.wait(t, msg))
	}

	return q
}

// wait delivers a message, and returns when it waits for a transaction.
func (s *station) wait(t testing.TB, msg *message.Message) chan result {
	t.Helper()

	ctx, waits := running.NotifyWait(msg.Context())
	msg.SetContext(ctx)

	done := s.deliverAsync(msg)

	require.Await(t, "a message to wait", waits)

	return done
}

func (q *queue) start(t testing.TB) {
	t.Helper()
	close(q.gate.open)
	require.OK(t, require.Await(t, "the gate", q.passed).err)
}

func (q *queue) results(t testing.TB) (results []result) {
	t.Helper()

	for _, done := range q.done {
		results = append(results, require.Await(t, "a message", done))
	}

	return results
}

// gate blocks the only transaction: its message's handler runs until open is closed. It leaves nothing in the database.
type gate struct{ entered, open chan struct{} }

type gateKey struct{}

func gateOf(ctx context.Context) *gate {
	g, _ := ctx.Value(gateKey{}).(*gate)

	return g
}

// delivery returns a new message for an event, as a broker does for each delivery.
func delivery(id string) *message.Message {
	return message.NewMessage(id, message.Payload("payload of "+id))
}

func deliveries(ids ...string) []*message.Message {
	messages := make([]*message.Message, len(ids))
	for i, id := range ids {
		messages[i] = delivery(id)
	}

	return messages
}

// numbered returns the ids e1, e2, and so on.
func numbered(n int) []string { return running.Numbered("e%d", n+1)[1:] }

func times(n int, ids ...string) map[string]int {
	runs := make(map[string]int)
	for _, id := range ids {
		runs[id] = n
	}

	return runs
}

func requireOK(t testing.TB, results []result) {
	t.Helper()

	for i, r := range results {
		if r.err != nil || r.panicked != nil {
			t.Fatalf("message %d: error %v, panic %v", i+1, r.err, r.panicked)
		}
	}
}

var errBroken = errors.New("broken")
