package sqltext_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

func TestOnlyAFactCountsAsAWriteOrALock(t *testing.T) {
	t.Parallel()

	const neither, writes, locks = "neither", "writes", "locks"

	for text, want := range map[string]string{
		"INSERT INTO t VALUES (1)":                                                   writes,
		"/* orm */ update t set n = 1":                                               writes,
		"REPLACE INTO t VALUES (1)":                                                  writes,
		"SET LOCAL role = 'a'; DELETE FROM t":                                        writes,
		"COPY t (n) FROM STDIN":                                                      writes,
		"WITH d AS (DELETE FROM t RETURNING n) SELECT n FROM d":                      writes,
		"WITH u AS (UPDATE t SET n = 1 RETURNING n) TABLE u":                         writes,
		"WITH s AS (SELECT 1) INSERT INTO t SELECT * FROM s":                         writes,
		"SELECT n FROM t FOR UPDATE":                                                 locks,
		"WITH s AS (SELECT n FROM t FOR UPDATE) SELECT * FROM s":                     locks,
		"SELECT 'INSERT INTO t', \"delete\" FROM t":                                  neither,
		"SELECT record(1)":                                                           neither,
		"CALL record(1)":                                                             neither,
		"WITH s AS (SELECT replace(n, 'a', 'b') FROM t) TABLE s":                     neither,
		"COPY (SELECT n FROM t) TO STDOUT":                                           neither,
		"EXPLAIN UPDATE t SET n = 1":                                                 neither,
		"CREATE TRIGGER x AFTER INSERT ON t BEGIN DELETE FROM u; DELETE FROM v; END": neither,
		"CREATE PROCEDURE p() BEGIN DECLARE n int; SELECT n FROM t FOR UPDATE; END":  neither,
	} {
		got := neither

		switch s := sqltext.Parse(text); {
		case s.WritesRows:
			got = writes
		case s.CertainlyLocks:
			got = locks
		}

		if got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
