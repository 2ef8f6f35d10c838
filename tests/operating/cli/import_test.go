package cli_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func importing(args ...string) []string {
	return append([]string{"import", "--consumer=billing", "--source=orders"}, args...)
}

func TestImport(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.SQLite, testdb.MySQL}, "reads a query", func(t *testing.T, db *testdb.DB) {
		const query = "--query=SELECT 7 UNION ALL SELECT 123456789012345678"

		s := newStation(t, db)
		_, complaint := s.run(t, usage, importing(query+" UNION ALL SELECT NULL")...)
		requireLine(t, complaint, "row 3")

		out, _ := s.run(t, done, importing(query, "--dry-run")...)
		require.Equal(t, "output", out, "first ids, as they would be stored:\n  7\n  123456789012345678\n2 ids are valid; nothing was imported\n")
		out, _ = s.run(t, done, importing(query)...)
		requireLine(t, out, "2 ids imported")

		s.broken = false
		s.deliver(t, "123456789012345678")
		require.Equal(t, "records", db.Count(t, "inbox"), 2)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "reads files as people save them", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		for text, words := range map[string][]string{
			"id\na\n\n1.2E+17\n":          {"line 4", "spreadsheet"},
			"event_id;n\na;1\n1,2E+17;2":  {"line 3", "spreadsheet"},
			"event_id,n\na,1\n,2\n":       {"line 3", "not an id"},
			"Title\nevent_id\na\n\"b\nc":  {"line 4", "quote"},
			"event_id,n\na,1\nTotal,1\n":  {"line 3", "Total"},
			"id,event\n1,a\n":             {"line 1", "--column"},
			"Processed events\na\n007\n":  {"line 1", "header"},
			"event_id\na\nM\xfcller-17\n": {"line 3", "UTF-8"},
		} {
			_, complaint := s.run(t, usage, importing(writeFile(t, text))...)
			requireLine(t, complaint, words...)
		}

		piped := s.command(importing("-", "--column=event")...)
		piped.Stdin = strings.NewReader("id,event\n1,a\n2,007\n")
		out, _ := run(t, piped, done)
		requireLine(t, out, "2 ids imported")

		for _, text := range []string{
			"a\n\n 007 ",
			"\ufeffExport of \"May\";\r\n\r\nAmount;Event ID\r\n1,5;\"a\"\r\n;\r\n2;007\r\n",
			"\xff\xfea\x00\n\x000\x000\x007\x00", // UTF-16
		} {
			out, _ := s.run(t, done, importing(writeFile(t, text))...)
			requireLine(t, out, "0 ids imported, 2 already")
		}
	})
}
