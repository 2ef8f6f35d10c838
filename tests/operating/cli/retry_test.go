package cli_test

import (
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRetry(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "makes the next attempt of what waits due, by key or by filter", func(t *testing.T, db *testdb.DB) {
		s := withNothing(t, db)
		s.store(t, "e1")
		s.store(t, "e2")

		_, complaint := s.run(t, negative, "retry", "--all")
		requireLine(t, complaint, "no waiting event matches")

		payloads, inAnHour := s.Table("inbox_payloads"), "now() + interval '1 hour'"
		if db.Engine.Dialect == inbox.SQLite {
			inAnHour = "4102444800000" // in 2100
		}

		s.Exec(t, "UPDATE "+payloads+" SET attempts = 1") // they have failed, but are due already

		_, complaint = s.run(t, negative, "retry", "--all")
		requireLine(t, complaint, "no waiting event matches")

		s.Exec(t, "UPDATE "+payloads+" SET last_error = 'no paper', due_at = "+inAnHour)
		_, _ = s.run(t, negative, "retry", "--error=no ink")
		_, _ = s.run(t, negative, "retry", "--consumer=mailer")
		out, _ := s.run(t, done, "retry", keyOf("e1"))
		requireLine(t, out, "1 retried")
		out, _ = s.run(t, done, "retry", "--consumer=billing", "--error=paper")
		requireLine(t, out, "1 retried") // the other
	})
}
