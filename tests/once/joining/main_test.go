// Package joining_test tests Inbox.DB, which joins the handler's transaction, on every engine, alone and in batches.
package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var errFailed = errors.New("failed on purpose")

// service has an inbox on a pool of one connection, so a statement that fails to join cannot run at all.
type service struct {
	*fixture.Service

	joined  *sql.DB
	batched bool
}

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	shared := fixture.New(t, db, append(opts, fixture.Consumer("billing"))...)
	db.SetMaxOpenConns(1)

	return &service{Service: shared, joined: shared.Inbox.DB()}
}

// on runs a test on some engines, without batching.
func on(t *testing.T, engines []testdb.Engine, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	testdb.ForEach(t, engines, sentence, func(t *testing.T, db *testdb.DB) { test(t, newService(t, db)) })
}

// everywhere runs a test on all engines, with and without batching.
func everywhere(t *testing.T, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	inBothModes(t, testdb.All, sentence, test)
}

func inBothModes(t *testing.T, engines []testdb.Engine, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	on(t, engines, sentence, test)
	testdb.ForEach(t, engines, sentence+" in a batch", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithBatching(8))
		s.batched = true
		test(t, s)
	})
}

func newMessage(ctx context.Context) *message.Message {
	return message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte("{}"))
}

// handle delivers a new event to fn.
func (s *service) handle(t *testing.T, fn func(ctx context.Context) error) error {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	if s.batched {
		return s.handleInBatch(ctx, t, fn)
	}

	return fixture.Handle(s.Inbox, newMessage(ctx), fn)
}

// handleInBatch delivers the event between two neighbours, and requires that it shares their transaction.
func (s *service) handleInBatch(ctx context.Context, t *testing.T, fn work) error {
	t.Helper()

	var firstTx [3]*sql.Tx

	noting := func(place int, fn work) work {
		return func(ctx context.Context) error {
			if firstTx[place] == nil {
				firstTx[place], _ = inbox.TxFromContext(ctx)
			}

			return fn(ctx)
		}
	}

	// On MySQL, reading a table after TxFromContext would make the consumer leave its batches.
	neighbour := func(ctx context.Context) error { return s.joined.QueryRowContext(ctx, "SELECT 1").Scan(new(int)) }

	err := s.between(ctx, t, noting(0, neighbour), noting(1, fn), noting(2, neighbour))
	require.Equal(t, "the transaction is shared", firstTx[0] == firstTx[1] || s.hasLeftBatches(), true)

	return err
}

// between queues three events while a first event occupies the connection, and returns the subject's error. Its neighbours must
// succeed whatever it does.
func (s *service) between(ctx context.Context, t *testing.T, before, subject, after work) error {
	t.Helper()

	var (
		errs             [4]error
		all              sync.WaitGroup
		blocking, queued = make(chan struct{}), make(chan struct{})
	)

	block := func(context.Context) error {
		close(blocking)
		<-queued

		return nil
	}

	roles := []work{block, before, subject, after}
	handler := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, roles[msg.Payload[0]](msg.Context())
	})

	for role := range roles {
		ctx, waits := running.NotifyWait(ctx)
		msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte{byte(role)})
		all.Go(func() { _, errs[role] = handler(msg) })

		if role == 0 {
			waits = blocking
		}

		require.Await(t, "the message to wait", waits)
	}

	close(queued)
	all.Wait()
	require.OK(t, errors.Join(errs[0], errs[1], errs[3]))

	return errs[2]
}

// hasLeftBatches reports whether an earlier event would have read from an outdated snapshot, which only happens on MySQL.
func (s *service) hasLeftBatches() bool {
	return len(s.Log.Lines(watermill.InfoLogLevel, "without batches")) > 0 || len(s.Log.Warnings("SERIALIZABLE")) > 0
}

// requireAtomic requires that fn leaves nothing if the handler then fails, and these effects if it succeeds.
func (s *service) requireAtomic(t *testing.T, fn func(ctx context.Context) error, effects ...string) {
	t.Helper()

	require.ErrorIs(t, s.handle(t, func(ctx context.Context) error { return cmp.Or(fn(ctx), errFailed) }), errFailed)
	s.RequireOnce(t)
	require.OK(t, s.handle(t, fn))
	s.RequireOnce(t, effects...)
}

// requireWarnings requires a number of logged errors that contain text.
func (s *service) requireWarnings(t *testing.T, text string, want int) {
	t.Helper()
	require.Equal(t, "warnings", len(s.Log.Warnings(text)), want)
}

func (s *service) read(ctx context.Context) error {
	return s.joined.QueryRowContext(ctx, "SELECT count(*) FROM "+s.Table("effects")).Scan(new(int))
}

// transact is a repository's usual helper for its own transactions. errFailed only rolls back.
func (s *service) transact(ctx context.Context, fn func(tx *sql.Tx) error) error {
	tx, err := s.joined.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // as repositories do

	if err := fn(tx); err != nil {
		return unlessOnPurpose(err)
	}

	return tx.Commit()
}

func unlessOnPurpose(err error) error {
	if errors.Is(err, errFailed) {
		return nil
	}

	return err
}

// eachRow calls fn for each value of a query with one column.
func (s *service) eachRow(ctx context.Context, query string, fn func(value string) error) error {
	rows, err := s.joined.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		var value string
		if err := rows.Scan(&value); err != nil {
			return err
		}

		if err := fn(value); err != nil {
			return err
		}
	}

	return rows.Err()
}

const abc = "SELECT 'a' UNION ALL SELECT 'b' UNION ALL SELECT 'c'"
