package cli_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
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
		require.Contains(t, out, `"billing"`, "since     2020-01-08T09:00:00.000000Z", "until     20", "1 dead", "2 events to forget")
		require.Contains(t, complaint, "to forget 2 events, add: --since 2020-01-08T09:00:00.000000Z --until 20", "Z --yes\n")
		require.Lacks(t, complaint, "inbox forget")

		for _, elsewhere := range []string{"--source=refunds", "--until=1h", "--consumer=biling"} {
			_, complaint = s.run(t, negative, "forget", "--consumer=billing", "--since=2h", "--yes", elsewhere)
			require.Contains(t, complaint, "no processed event")
		}

		require.Equal(t, "records", s.Count(t, "inbox"), 3)

		out, _ = s.run(t, done, "forget", "--consumer=billing", "--source=orders", "--all", "--yes", "--json")
		require.Contains(t, out, `"forgotten":2`, `"dead":1`, `"until":"20`)
		require.Equal(t, "records", s.Count(t, "inbox"), 1)
	})

	testdb.ForEachDialect(t, "prints flags that fix the window", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.process(t, "first", "second", "last")

		for id, age := range map[string]time.Duration{"first": 2*time.Hour - time.Minute, "second": time.Hour} {
			at := time.Now().Add(-age).UTC().Format("2006-01-02 15:04:05.000") + map[inbox.Dialect]string{inbox.Postgres: "+00"}[db.Engine.Dialect]
			db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = '"+at+"' WHERE event_id = '"+id+"'")
		}

		count := []string{"forget", "--consumer=billing", "--since=2h"}
		out, hint := s.run(t, negative, count...)
		require.Equal(t, "the ends", regexp.MustCompile(`(?m)^(first|last) +20\S+Z  "(\w+)" from "orders"$`).ReplaceAllString(
			strings.Join(strings.Split(out, "\n")[3:5], "\n"), "$1: $2"), "first: first\nlast: last")

		listed, _ := s.run(t, done, append(count, "--list")...)
		lines := slices.Sorted(strings.Lines(listed))
		require.Equal(t, "the list", regexp.MustCompile(`20\S+Z`).ReplaceAllString(strings.Join(lines, ""), "TIME"),
			"TIME\torders\tfirst\nTIME\torders\tsecond\nTIME\torders\tlast\n")

		listed, _ = s.run(t, done, append(count, "--list", "--json")...)
		require.Contains(t, listed, `{"time":"`+strings.Fields(lines[0])[0]+`","source":"orders","event_id":"first","key":"`+keyOf("first")+"\"}\n")

		// A shorter duration stands for the time that passes before the operator goes on.
		s.process(t, "later")

		_, flags, _ := strings.Cut(hint, "add: ")
		out, _ = s.run(t, done, slices.Concat(count, []string{"--since=90m"}, strings.Fields(flags))...)
		require.Contains(t, out, "3 events forgotten")
		require.Equal(t, "records", db.Lines(t, "SELECT event_id FROM "+db.Table("inbox")), []string{"later"})
	})

	testdb.ForEachDialect(t, "asks about unfinished events, and names an edited event", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.process(t, "handled")
		s.bury(t, "edited", "stored")

		require.OK(t, s.ib.RequeueEdited(t.Context(), keyIn("billing", "edited"), s.entry(t, "edited").Revision, []byte("right")))
		s.work(t)
		s.run(t, done, "requeue", "stored")

		window := []string{"forget", "--consumer=billing", "--all"}

		for _, mode := range []string{"--yes=false", "--list", "--yes"} {
			_, asked := s.run(t, negative, append(window, mode)...)
			require.Contains(t, asked, "1 stored message: add --unfinished delete", "needs a decision")
			require.Lacks(t, asked, "--results", "--yes")
		}

		require.Equal(t, "records", s.Count(t, "inbox"), 3)

		out, warned := s.run(t, done, append(window, "--unfinished", "delete", "--yes")...)
		require.Contains(t, out, "0 stored", "1 edited", "2 events forgotten")
		require.Equal(t, "warnings that name the event", strings.Count(warned, `"edited" from "orders" was edited`), 1)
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
			{[]string{"--all", "--until=0001-01-01T00:00:00Z"}, "must not be zero"},
			{[]string{"--all", "--until=0s"}, "must not be zero"},
			{[]string{"--all", "--results="}, "want keep or delete"},
			{[]string{"--all", "--unfinished=drop"}, "want keep or delete"},
			{[]string{"--all", "--list"}, "--list and --yes"},
			{[]string{"e1", "--results=keep"}, "do not apply to an event's id"},
			{[]string{"e1", "--all"}, "do not apply to an event's id"},
			{[]string{"--all", "--time=2020-01-08T09:00:00Z"}, "--time applies only"},
		} {
			_, complaint := s.run(t, usage, append([]string{"forget", "--consumer=billing", "--yes"}, c.args...)...)
			require.Contains(t, complaint, c.complaint)
		}

		require.Equal(t, "records", s.Count(t, "inbox"), 1)
	})
}
