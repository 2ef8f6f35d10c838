package cli_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestForgettingAWindow(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "counts first, and needs --yes", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "dead")

		s.process(t, "e1", "e2")

		out, complaint := s.run(t, negative, "forget", "--consumer=billing", "--since=2020-01-08T10:00:00+01:00")
		require.Contains(t, out, `"billing"`, "since     2020-01-08T09:00:00Z", "until     20", "1 dead", "2 events to forget")
		require.Contains(t, complaint, "add --yes", "writes, calls and messages", "after the replay")

		for _, elsewhere := range []string{"--source=refunds", "--until=1h", "--consumer=biling"} {
			_, complaint = s.run(t, negative, "forget", "--consumer=billing", "--since=2h", "--yes", elsewhere)
			require.Contains(t, complaint, "no processed event")
		}

		require.Equal(t, "records", s.Count(t, "inbox"), 3)

		out, _ = s.run(t, done, "forget", "--consumer=billing", "--source=orders", "--all", "--yes", "--json")
		require.Contains(t, out, `"forgotten":2`, `"dead":1`, `"until":"20`)
		require.Equal(t, "records", s.Count(t, "inbox"), 1)
	})

	testdb.ForEach(t, []testdb.Engine{anyEngine()}, "refuses an unclear window", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.process(t, "e1")

		for _, c := range []struct {
			args      []string
			complaint string
		}{
			{nil, "--since or --all"},
			{[]string{"--until=1s"}, "--since or --all"},
			{[]string{"--all=false"}, "--since or --all"},
			{[]string{""}, "id is empty"},
			{[]string{"--since="}, "a time with a zone"},
			{[]string{"--since=2020-01-08T09:00:00"}, "a time with a zone"},
			{[]string{"--since=2020-01-08"}, "a time with a zone"},
			{[]string{"--all", "--until="}, "a time with a zone"},
			{[]string{"--all", "--source="}, "--source is empty"},
			{[]string{"--all", "--consumer="}, "--consumer is empty"},
			{[]string{"--all", "--since=2h"}, "exclude each other"},
			{[]string{"--since=1h", "--until=2h"}, "later than --since"},
			{[]string{"e1", "--all"}, "do not apply to an event's id"},
			{[]string{"--all", "--time=2020-01-08T09:00:00Z"}, "--time applies only"},
		} {
			_, complaint := s.run(t, usage, append([]string{"forget", "--consumer=billing", "--yes"}, c.args...)...)
			require.Contains(t, complaint, c.complaint)
		}

		require.Equal(t, "records", s.Count(t, "inbox"), 1)
	})
}
