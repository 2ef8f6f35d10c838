package cli_test

import (
	"io"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestImportRefusesADateThatMeansNever(t *testing.T) {
	t.Parallel()

	s := &importTarget{station: newStation(t, testdb.Open(t, testdb.SQLite))}
	withDate := func(date string) []string {
		return importing(writeFile(t, "event_id;processed_at\na;2025-05-01\nb;"+date))
	}

	for _, never := range []string{
		"1753-01-01 00:00:00.000", "1900-01-01", "1969-12-31T19:00:00-05:00", "9999-12-31 23:59:59", "1899-12-30", "1/0/1900",
		"00.01.1900", "1/0/00", "12/30/99", "1/1/70 0:00", "01-JAN-01", "00:00:00", "2000-01-01", "2999-01-01", "-62135596800",
		"253402300799", "0", "25569", "Thu Jan  1 00:00:00 1970",
	} {
		s.refuses(t, usage, withDate(never), "line 3", `"processed_at"`, "no date")
	}

	for _, date := range []string{"20250501", "September 1, 2025", "01-MAY-25", "5/1/25 12:00 +0200", "1746100800000", "45778.5"} {
		s.run(t, done, withDate(date)...)
	}

	s.run(t, done, append(withDate("1900-01-01"), "--ignore=processed_at")...)
}

func TestImportRefusesRoundedIDs(t *testing.T) {
	t.Parallel()

	s := &importTarget{station: newStation(t, testdb.Open(t, testdb.SQLite))}

	for _, rounded := range []string{
		"1234567890123450000\n1234567890123460000",
		"event_id\n17\n1234567890123450\n1234567890123460\n1234567890123470",
	} {
		file := writeFile(t, rounded)
		s.refuses(t, usage, importing(file), "spreadsheet", "1234567890123450", "--force")
		s.run(t, done, importing(file, "--force")...)
	}

	for _, exact := range []string{"1234567890123450", "1234567890123450000\n1234567890123450001", "100000000000000\n200000000000000"} {
		s.run(t, done, importing(writeFile(t, exact))...)
	}

	out, _ := s.run(t, done, importing(writeFile(t, "a\n17\nb\na\na"))...)
	requireLine(t, out, "2 ids imported, 1 already on record, 2 repeated in the input")
}

func TestAnEndlessRowIsRefused(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	line, lines := strings.Repeat("x", 20<<20), strings.Repeat("xxxxxxxxxxxxxxx\n", 20<<16)

	for _, input := range []struct{ start, rest, limit string }{
		{"", line, "16 MiB"},
		{"event_id\n\"", lines, "16 MiB"},
		{`{"event_id":"`, line, "16 MiB"},
		{"event_id,", line, "64 KiB"},
		{line[:1<<20] + "\n", lines, "256 KiB"},
	} {
		for _, args := range [][]string{importing("-"), {"erase", "-"}} {
			rest := strings.NewReader(input.rest)
			c := s.command(args...)
			c.Stdin = io.MultiReader(strings.NewReader(input.start), rest)

			_, complaint := run(t, c, usage)
			requireLine(t, complaint, input.limit)
			require.Equal(t, "it stops before the end", rest.Len() > 0, true)
		}
	}

	// The limit applies to each row, and not to the line or the file.
	object, row := `{"event_id":"a","payload":"`+line[:1<<20]+`"}`, "a,"+line[:1<<20]+"\n"
	for _, text := range []string{strings.Repeat(object, 17), "event_id,payload\n" + strings.Repeat(row, 17)} {
		out, _ := s.run(t, done, importing(writeFile(t, text), "--ignore=payload", "--dry-run")...)
		require.Contains(t, out, "17 ids are valid")
	}
}
