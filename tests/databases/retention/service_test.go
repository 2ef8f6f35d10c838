package retention_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/oklog/ulid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const billing = "billing"

// service is a consumer in same-transaction mode. The test delivers its messages.
type service struct {
	*fixture.Service

	// What the hooks were called with.
	purged running.List[int64]
	stale  running.List[[]inbox.Entry]
	died   running.List[error]
}

func newService(t testing.TB, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{}
	s.Service = fixture.New(t, db, append([]inbox.Option{
		fixture.Consumer(billing),
		inbox.WithHooks(inbox.Hooks{
			Purged: func(_ context.Context, rows int64) { s.purged.Add(rows) },
			Stale:  func(_ context.Context, entries []inbox.Entry) { s.stale.Add(entries) },
			Dead:   func(_ context.Context, _ inbox.Event, err error) { s.died.Add(err) },
		}),
	}, opts...)...)

	return s
}

// deliver passes a message to the middleware. The handler writes its effect, and returns one output.
func (s *service) deliver(id string) ([]*message.Message, error) {
	return s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return message.Messages{message.NewMessage("receipt of "+id, nil)}, s.WriteEffectInTx(msg.Context(), id)
	})(message.NewMessage(id, message.Payload("order "+id)))
}

// process delivers events one after another, and fails if one is not handled.
func (s *service) process(t testing.TB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		_, err := s.deliver(id)
		require.OK(t, err)
	}
}

// makeOld makes all processed rows older.
func (s *service) makeOld(t testing.TB, by time.Duration) {
	t.Helper()
	s.shift(t, "inbox", "processed_at", by)
}

// shift makes times in the ledger earlier.
func (s *service) shift(t testing.TB, table, column string, by time.Duration) {
	t.Helper()

	moved := fmt.Sprintf("%s - interval '%d seconds'", column, int(by.Seconds()))

	switch {
	case s.Engine.Dialect == inbox.SQLite && table == "inbox":
		moved = fmt.Sprintf("strftime('%%Y-%%m-%%d %%H:%%M:%%f', %s, '-%d seconds')", column, int(by.Seconds()))
	case s.Engine.Dialect == inbox.SQLite:
		moved = fmt.Sprintf("%s - %d", column, by.Milliseconds())
	case s.Engine.Dialect == inbox.MySQL:
		moved = fmt.Sprintf("%s - INTERVAL %d SECOND", column, int(by.Seconds()))
	}

	s.Exec(t, fmt.Sprintf("UPDATE %s SET %s = %s", s.Table(table), column, moved))
}

func (s *service) requireRows(t testing.TB, table string, want int) {
	t.Helper()
	require.Equal(t, "rows in "+table, s.Count(t, table), want)
}

// everyKind returns n ids whose keys are spread over the whole range: with the current time, without a time, and with
// times long ago and far in the future.
func everyKind(n int) (ids []string) {
	for i := range n {
		id, _ := uuid.NewV7()
		past := ulid.MustNew(uint64(i+1), zeros{}) // in 1970; all zeros would be no id
		ahead := ulid.MustNew(ulid.Timestamp(time.Date(2100, 1, 1, 0, 0, i, 0, time.UTC)), zeros{})
		ids = append(ids, id.String(), fmt.Sprintf("order-%d", i), past.String(), ahead.String())
	}

	return ids
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)

	return len(p), nil
}
