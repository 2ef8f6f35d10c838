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
		if got := Parse(query).Effects; !reflect.DeepEqual(got, want) {
			t.Errorf("Parse(%q).Effects = %+v", query, got)
		}
	}
}
