package sqltext

import (
	"reflect"
	"testing"
)

func TestEffects(t *testing.T) {
	t.Parallel()

	for query, want := range map[string]Effects{
		"SELECT 1":                                                   {},
		"(select a from t) union (select 1)":                         {ReadsTable: true},
		"SET foreign_key_checks = 0":                                 {ChangesSession: true},
		"SET LOCAL lock_timeout = 1; UPDATE t SET a = 1":             {},
		"DELETE FROM t":                                              {},
		"SELECT 'for update' FROM t -- for update":                   {ReadsTable: true},
		"SELECT a FROM t FOR UPDATE SKIP LOCKED":                     {ReadsTable: true, LocksRows: true},
		"SELECT a FROM t LOCK IN SHARE MODE":                         {ReadsTable: true, LocksRows: true},
		"SELECT a FROM t FOR NO KEY UPDATE":                          {ReadsTable: true, LocksRows: true},
		"INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = 1":     {},
		"SELECT GET_LOCK(?, 10)":                                     {TakesLock: true},
		"SELECT pg_advisory_xact_lock(1)":                            {},
		"select pg_catalog.pg_advisory_unlock ($1)":                  {ReleasesLock: true},
		"DO RELEASE_LOCK('a')":                                       {ReleasesLock: true},
		"CREATE TEMP TABLE t (a int) ON COMMIT PRESERVE ROWS":        {MayCommit: true},
		"CREATE TABLE temporary (a int)":                             {MayCommit: true},
		"INSERT INTO t VALUES (1); commit":                           {MayCommit: true, Commits: true},
		"UPDATE t SET a = CASE WHEN b THEN '; commit' END":           {},
		`CREATE TEMP TABLE pg_temp."a.b" ON COMMIT DROP AS SELECT 1`: {MayCommit: true, Staging: []Staging{{`"a.b"`, true}}},
		"create temp table a (n int); create temporary table if not exists pg_temp.b (n int not null) on commit delete rows": {
			MayCommit: true, ChangesSession: true, Staging: []Staging{{"b", false}},
		},
	} {
		want.IsUnusual = want.MayCommit

		if got := Parse(query).Effects; !reflect.DeepEqual(got, want) {
			t.Errorf("Parse(%q).Effects = %+v", query, got)
		}
	}
}

func TestAnUnknownStatementMayCommit(t *testing.T) {
	t.Parallel()

	for query, want := range map[string]bool{
		"SHOW WARNINGS":                                false,
		"SET @tenant = 'autocommit'":                   false,
		"INSERT INTO t VALUES ('a; truncate t')":       false,
		"SELECT autocommit FROM t":                     false,
		"SET NAMES utf8mb4, @@session.autocommit = ON": true,
		"SET STATEMENT sql_mode = '' FOR TRUNCATE t":   true,
		"# a comment\nTRUNCATE t":                      true,
		"/*M! TRUNCATE t */":                           true,
		"SELECT 1; CHECK TABLE t":                      true,
	} {
		if got := Parse(query).IsUnusual; got != want {
			t.Errorf("Parse(%q).IsUnusual = %v", query, got)
		}
	}
}
