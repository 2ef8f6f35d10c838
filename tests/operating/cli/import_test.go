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
	testdb.ForEach(t, allDialects, "reads a query", func(t *testing.T, db *testdb.DB) {
		const query = "--query=SELECT 7 UNION ALL SELECT 123456789012345678"

		s := newStation(t, db)
		_, complaint := s.run(t, usage, importing(query+" UNION ALL SELECT NULL")...)
		requireLine(t, complaint, "row 3")

		out, _ := s.run(t, done, importing(query, "--dry-run")...)
		require.Equal(t, "output", out, "first ids, as they would be stored:\n  7\n  123456789012345678\n2 ids are valid; nothing was imported\n")
		out, _ = s.run(t, done, importing(query)...)
		requireLine(t, out, "2 ids imported")

		s.process(t, "123456789012345678")
		require.Equal(t, "records", db.Count(t, "inbox"), 2)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "removes only padding", func(t *testing.T, db *testdb.DB) {
		s, old := newStation(t, db), db.Table("old_inbox")
		db.Exec(t, "CREATE TABLE "+old+" (padded char(40), exact varchar(40))")
		db.Exec(t, "INSERT INTO "+old+" VALUES ('a', 'b ')")

		s.run(t, done, importing("--query=SELECT padded FROM "+old)...)
		s.run(t, done, importing("--query=SELECT exact FROM "+old)...)

		s.process(t, "a", "b ")
		require.Equal(t, "records", db.Count(t, "inbox"), 2)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "names an unknown header", func(t *testing.T, db *testdb.DB) {
		const (
			uuid = "0B1E6679-7425-40DE-944B-E07FC1F900AA\n"
			ulid = "01arz3ndektsv4rrffq69g5fav\n"
		)

		s := newStation(t, db)

		for text, warns := range map[string]bool{
			"idempotency_key\n" + uuid:                                 true,
			"idempotency_key\n" + ulid + uuid:                          true,
			"\ufeff\"idempotency_key\"\r\n---\r\n" + ulid + "(1 row)":  true,
			"idempotency_key\n" + uuid + "idempotency_key\n" + ulid:    true,
			"idempotency_key\n" + strings.Repeat(uuid, 5000) + "ord-1": false,
			"order-1\n":            false,
			"order-1\norder-2":     false,
			ulid + uuid:            false,
			"event_id\na\n" + uuid: false,
		} {
			_, warning := s.run(t, done, importing(writeFile(t, text), "--dry-run")...)
			require.Equal(t, "the warning "+warning, strings.Contains(warning, "--column idempotency_key"), warns)
			require.Equal(t, "the warning "+warning, strings.Contains(warning, "first line"), warns)
		}

		out, warning := s.run(t, done, importing(writeFile(t, "idempotency_key\n"+uuid), "--column", "idempotency_key")...)
		requireLine(t, out, "1 ids imported")
		require.Equal(t, "the warning "+warning, strings.Contains(warning, "first line"), false)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "reads files as people save them", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		for text, words := range map[string][]string{
			"id\na\n\n1.2E+17\n":           {"line 4", "spreadsheet"},
			"event_id;n\na;1\n1,2E+17;2":   {"line 3", "spreadsheet"},
			"event_id,n\na,1\n,2\n":        {"line 3", "not an id"},
			"A title\nevent_id\na\n\"b\nc": {"line 4", "quote"},
			"event_id,n\na,1\nTotal,1\n":   {"line 3", "Total"},
			"event_id,n\na,1\rb\n":         {"line 3", "quote a cell"},
			"id,event\n1,a\n":              {"line 1", "--column"},
			"Processed events\na\n007\n":   {"line 1", "header"},
			"event_id\na\nM\xfcller-17\n":  {"line 3", "UTF-8"},

			"a\nb\nevent_id\nc":                      {"line 1", "header is in line 3"},
			"1,a\nn,event_id\n2,b":                   {"line 1", "header is in line 2"},
			"event_id,n\na,1\nn,event_id\n2,b":       {"line 3", "new header"},
			strings.Repeat("a\n", 30) + "event_id\n": {"line 31", "new header"},

			`[{"event_id":"a"}`:                     {"incomplete"},
			`[{"event_id":"a"}][{"event_id":"b"}]`:  {"continues"},
			`[{"event_id":"a"},{"event_id":null}]`:  {"object 2", "not an id"},
			`[{"event_id":"a","n":1},{"msg_id":2}]`: {"object 2", "fields"},
			`[{"event_id":{"$oid":"a"}}]`:           {"object 1", "neither"},
			`[{"event_id":1,"event_id":2}]`:         {"object 1", "unclear"},
			`[{"name":"a"}]`:                        {"object 1", "--column"},
			`["a"]`:                                 {"object 1", "JSON object"},
		} {
			_, complaint := s.run(t, usage, importing(writeFile(t, text), "--ignore=n")...)
			requireLine(t, complaint, words...)
		}

		piped := s.command(importing("-", "--column=event", "--ignore=id")...)
		piped.Stdin = strings.NewReader("id,event\n1,a\n2,007\n")
		out, _ := run(t, piped, done)
		requireLine(t, out, "2 ids imported")

		for _, text := range []string{
			"a\n\n 007 ",
			"\ufeffExport of \"May\";\r\n\r\nAmount;Event ID\r\n1,5;\"a\"\r\n;\r\n2;007\r\n",
			"\xff\xfea\x00\n\x000\x000\x007\x00", // UTF-16
			"event_id\na\nevent_id\n007\n",
			"a\r007",
			"event_id\tamount\na\t\"one\rline\"\r007\t\n",
			"Amount,Event ID\r\"two\nlines\",a\r,007\r",
			"[{\"event_id\":\"a\"},\n{\"event_id\":\"007\"}]\n", // sqlite3 -json
			`{"id":"a"} {"id":"007"}`,
		} {
			out, _ := s.run(t, done, importing(writeFile(t, text), "--ignore=amount")...)
			requireLine(t, out, "0 ids imported, 2 already")
		}

		out, _ = s.run(t, done, importing(writeFile(t, `[{"id":123456789012345678}]`), "--dry-run")...)
		require.Contains(t, out, "  123456789012345678\n")

		_, warning := s.run(t, done, importing(writeFile(t, "order 1\nevent_id\na"))...)
		require.Contains(t, warning, "warning: skipped 1 line of text above the header")

		_, complaint := s.run(t, usage, importing(writeFile(t, "n,event\n1,a"), "--column=name")...)
		requireLine(t, complaint, "no header", "name")
	})
}
