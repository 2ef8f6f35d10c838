package sqltext

import "testing"

func TestIsPlainRead(t *testing.T) {
	t.Parallel()

	for query, want := range map[string]bool{
		"SELECT 1;": true,
		"-- name: Get :one\nselect a FROM t WHERE b IN ($1)": true,
		"/* trace */ SELECT COUNT(*) FROM t WHERE (a = 1)":   true,
		"SELECT charge($1)":                                     false,
		`SELECT * FROM "charge" ($1)`:                           false,
		"SELECT billing.sum(1)":                                 false,
		"SELECT a INTO b FROM t":                                false,
		"SELECT 1; DELETE FROM t":                               false,
		"-- select\nDELETE FROM t":                              false,
		"/* a */ INSERT INTO t /* b */ SELECT 1":                false,
		"WITH d AS (DELETE FROM t RETURNING a) SELECT a FROM d": false,
		"WITH a AS (SELECT 1) SELECT date_trunc('day', now())":  true,
		"SELECT 'insert into; f(', $1, $x$ delete $x$ FROM t":   true,
		"SELECT a FROM t FOR NO KEY UPDATE":                     true,
		"SELECT array_length(a, 1), ltrim(b), ts_rank(c, $1)":   true,
		"SHOW TABLES":                 true,
		`SELECT 'a\', charge(1), 'b'`: false,
		"SELECT 1 /*! , charge(1) */": false,
		"SELECT 'unclosed":            false,
		"":                            false,
	} {
		if got := IsPlainRead(query); got != want {
			t.Errorf("IsPlainRead(%q) = %t", query, got)
		}

		if got := Parse(query).PlainRead; got != want {
			t.Errorf("Parse(%q).PlainRead = %t", query, got)
		}
	}
}

func TestDataOnly(t *testing.T) {
	t.Parallel()

	for query, want := range map[string]bool{
		"(select 1) union (select 2)":                   true,
		"/* a */ INSERT INTO t VALUES ('; commit');":    true,
		"SET LOCAL app.tenant = 1;; UPDATE t SET a = 1": true,
		`UPDATE t SET a = '\'`:                          true,
		`UPDATE t SET a = '\'; ROLLBACK; -- '`:          false,
		"":                                              false,
		"SAVEPOINT own":                                 false,
		"DELETE FROM t; RELEASE own":                    false,
		"ROLLBACK TO own; DELETE FROM t":                false,
		"SET TRANSACTION READ ONLY":                     false,
		"SET LOCAL transaction_read_only = on":          false,
		"CALL book()":                                   false,
		"/*! COMMIT */":                                 false,
	} {
		if got := Parse(query).DataOnly; got != want {
			t.Errorf("Parse(%q).DataOnly = %t", query, got)
		}
	}
}

func TestCommand(t *testing.T) {
	t.Parallel()

	for query, want := range map[string]Command{
		"INSERT INTO t VALUES (?)":                       DataCommand,
		"\n\tupdate\nt SET a = 1;\n":                     DataCommand,
		"-- name: Get :one\nSELECT a FROM t":             DataCommand,
		"/* trace */ WITH d AS (SELECT 1) DELETE FROM t": DataCommand,
		"SAVEPOINT inbox_1":                              SavepointCommand,
		"ROLLBACK TO SAVEPOINT inbox_1":                  SavepointCommand,
		"ROLLBACK AND CHAIN":                             OtherCommand,
		"BEGIN":                                          OtherCommand,
		"CALL charge(?)":                                 OtherCommand,
		"CREATE TABLE t SELECT 1":                        OtherCommand,
		"SELECT 1; ROLLBACK; INSERT INTO t VALUES (1)":   OtherCommand,
		"/*!CREATE TABLE t */ SELECT 1":                  OtherCommand,
		"/*M! CREATE TABLE t */ SELECT 1":                OtherCommand,
		"-- select \nCOMMIT":                             OtherCommand,
		"--\nCREATE TABLE t\nSELECT 1":                   OtherCommand,
		"":                                               OtherCommand,
	} {
		if got := Parse(query).Command; got != want {
			t.Errorf("Parse(%q).Command = %d, want %d", query, got, want)
		}
	}
}

func BenchmarkParse(b *testing.B) {
	for b.Loop() {
		Parse(`INSERT INTO charges (order_id, amount) VALUES ($1, $2)`)
	}
}
