package progress_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// hangAfter starts an instance that hangs in the event e1, after a statement on the table {t}.
func hangAfter(t *testing.T, db *testdb.DB, statement string, stores bool) (kill func()) {
	t.Helper()

	db.Exec(t, "CREATE TABLE "+db.Table("report")+" (n int)")

	hanging := child{Stores: stores, Events: []string{"e1"}, HangsAt: "e1", Statement: strings.ReplaceAll(statement, "{t}", db.Table("report"))}.start(t, db)

	return func() { hanging.Kill(t) }
}

func TestAnImplicitCommitLosesNoEvent(t *testing.T) {
	t.Parallel()

	mysql := []testdb.Engine{testdb.MySQL}

	for name, statement := range map[string]string{
		"TRUNCATE":              "TRUNCATE {t}",
		"a comment in front":    "# rebuild\nTRUNCATE {t}",
		"an executable comment": "/*! TRUNCATE {t} */",
		"autocommit":            "SET @@session.autocommit = 1",
		"CHECK TABLE":           "CHECK TABLE {t}",
		"REPAIR TABLE":          "REPAIR TABLE {t}",
		"LOCK TABLES":           "LOCK TABLES {t} WRITE",
	} {
		testdb.ForEach(t, mysql, "in a kill after "+name, func(t *testing.T, db *testdb.DB) {
			hangAfter(t, db, statement, false)()

			s := serve(t, db)
			require.Eventually(t, "the redelivery's ack", func() bool { return s.isAcked(t, "e1") })
			require.Equal(t, "a duplicate is acked", s.isAcked(t, "e1"), true)
			db.RequireOnce(t, "e1")
		})
	}

	testdb.ForEach(t, mysql, "in a kill under Subscriber", func(t *testing.T, db *testdb.DB) {
		hangAfter(t, db, "TRUNCATE {t}", true)()

		serve(t, db, inbox.WithLease(lease))
		db.AwaitOnce(t, "e1")
	})

	testdb.ForEach(t, mysql, "if another instance gets the redelivery first", func(t *testing.T, db *testdb.DB) {
		kill := hangAfter(t, db, "TRUNCATE {t}", false)

		s := serve(t, db)
		require.Equal(t, "the early redelivery is acked", s.isAcked(t, "e1"), false)
		require.Equal(t, "calls", len(s.handled), 0)

		kill()
		require.Eventually(t, "the redelivery's ack", func() bool { return s.isAcked(t, "e1") })
		db.RequireOnce(t, "e1")
	})
}

func TestAHandlerThatEndsWithAnImplicitCommitRunsOnce(t *testing.T) {
	t.Parallel()

	killConnection := func(ctx context.Context, s *fixture.Service) error {
		var id int

		err := s.Inbox.DB().QueryRowContext(ctx, "SELECT connection_id()").Scan(&id)
		_, killErr := s.ExecContext(ctx, fmt.Sprint("KILL ", id))

		return cmp.Or(err, killErr)
	}

	for name, c := range map[string]struct {
		end  func(ctx context.Context, s *fixture.Service) error
		want map[string]int
	}{
		"if its connection is lost": {killConnection, map[string]int{"booked": 1}},
		"if it skips the event":     {func(context.Context, *fixture.Service) error { return inbox.ErrSkip }, map[string]int{"booked": 1}},
		"if it commits by itself": {func(ctx context.Context, s *fixture.Service) error {
			tx, _ := inbox.TxFromContext(ctx)

			return cmp.Or(s.Write(ctx, "later"), tx.Commit())
		}, map[string]int{"booked": 1, "later": 1}},
		"unless a later write is lost": {func(ctx context.Context, s *fixture.Service) error {
			if err := s.Write(ctx, "later"); err != nil || s.Int(t, "SELECT count(*) FROM "+s.Table("effects")) > 1 {
				return err
			}

			return killConnection(ctx, s)
		}, map[string]int{"booked": 2, "later": 1}},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, name, func(t *testing.T, db *testdb.DB) {
			db.Exec(t, "CREATE PROCEDURE "+db.Table("book")+"() BEGIN INSERT INTO "+db.Table("effects")+" (event) VALUES ('booked'); COMMIT; END")

			s := fixture.New(t, db, fixture.Consumer("billing"))

			require.Eventually(t, "a delivery without a failure", func() bool {
				return s.Handle("e1", func(ctx context.Context) error {
					if _, err := s.Inbox.DB().ExecContext(ctx, "CALL "+db.Table("book")+"()"); err != nil {
						return err
					}

					return c.end(ctx, s)
				}) == nil
			})
			require.OK(t, s.Handle("e1", func(ctx context.Context) error { return s.Write(ctx, "duplicate") }))
			require.Equal(t, "effects", db.Effects(t), c.want)
		})
	}
}

func (s *service) isAcked(t *testing.T, id string) bool {
	t.Helper()

	msg := message.NewMessage(id, nil)
	s.orders <- msg

	return running.AwaitAnswer(t, msg)
}
