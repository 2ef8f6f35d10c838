package sqltext_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

func TestWhichWritesShowThatTheyHaveWrittenNothing(t *testing.T) {
	t.Parallel()

	const unknown, counts, returns = "unknown", "counts", "returns"

	for text, want := range map[string]string{
		"UPDATE t SET n = coalesce(n, 0) + 1 WHERE id IN (1, 2);":              counts,
		"-- name: Remove :exec\nDELETE FROM t WHERE id = $1":                   counts,
		"INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO NOTHING":            counts,
		"INSERT IGNORE INTO t (id) VALUES (1)":                                 counts,
		"INSERT INTO t (id) SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM t)":       counts,
		"UPDATE t SET n = 1 WHERE id = $1 RETURNING n":                         returns,
		"INSERT INTO t (id) VALUES (1) ON CONFLICT DO NOTHING RETURNING id":    returns,
		"INSERT INTO t (id) VALUES (1)":                                        unknown,
		"UPDATE t SET n = 1 WHERE id = record(1)":                              unknown,
		"INSERT INTO t (id) VALUES (record(1)) ON CONFLICT DO NOTHING":         unknown,
		"DELETE FROM t; DELETE FROM u":                                         unknown,
		"WITH d AS (DELETE FROM t RETURNING n) UPDATE u SET n = 1 WHERE n = 2": unknown,
		"CALL record(1)": unknown,
	} {
		got := unknown

		switch s := sqltext.Parse(text); {
		case s.ReturnsWrites:
			got = returns
		case s.CountsWrites:
			got = counts
		}

		if got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
