package sqltext

import "testing"

func TestAccess(t *testing.T) {
	t.Parallel()

	for want, queries := range map[Access][]string{
		NoAccess: {
			"SELECT 1", "SELECT LAST_INSERT_ID()", "SET @a = 1", "SHOW COLUMNS FROM t", "SAVEPOINT a", "ROLLBACK TO a",
			"CREATE TEMPORARY TABLE t (a varchar(3))", "DROP TEMPORARY TABLE t",
		},
		SnapshotRead: {
			"SELECT a FROM t;", "SELECT HEX(a) FROM t FORCE INDEX (i) WHERE b IN (SELECT b FROM u)",
			"(SELECT a FROM t) UNION (SELECT 1)", "WITH c AS (SELECT a FROM t) SELECT * FROM c", "SELECT 'for update' FROM t",
		},
		ValuesInsert: {
			"INSERT INTO t (a) VALUES (?), (NOW())", "insert ignore into `d`.`t`(a) value (1)", "REPLACE INTO t SET a = 1",
			"INSERT INTO t (a) VALUES (1) ON DUPLICATE KEY UPDATE a = VALUES(a)",
		},
		RowWrite: {
			"UPDATE `t` SET `a`=?,`id`=? WHERE `t`.`deleted_at` IS NULL AND `t`.`id` = ?", "UPDATE t SET a = 1 WHERE t.ID IN (1, 2) AND a = 0",
			"DELETE FROM t WHERE id = 1 AND a IS NOT NULL", "SELECT GET_LOCK('a', 1)", "DO RELEASE_LOCK('a')",
		},
		KeyedWrite: {
			"UPDATE t SET a = COALESCE(a, 0) + 1", "UPDATE t SET a = 1 WHERE u_id = ? AND b = 0", "UPDATE t SET a = 1 WHERE id = 1 OR b = 2",
			"DELETE FROM t WHERE a IN (1, 2)", "DELETE FROM t WHERE id <= 2", "DELETE FROM t WHERE id NOT IN (1)",
		},
		CurrentAccess: {
			"UPDATE t SET a = 1 WHERE u_id = ? AND `A` = 0", "UPDATE t SET a = 1 WHERE id >= 5", "UPDATE t JOIN u USING (a) SET t.b = u.b",
			"UPDATE t, u SET a = b WHERE t.id = u.id", "DELETE t FROM t JOIN u ON t.id = u.id",
			"SELECT a FROM t FOR UPDATE", "SELECT a FROM t LOCK IN SHARE MODE",
		},
		MixedAccess: {
			"INSERT INTO t SELECT a FROM u", "INSERT INTO t (SELECT a FROM u)", "INSERT INTO t TABLE u", "INSERT INTO t VALUES (f())",
			"INSERT INTO t SET a = f()", "UPDATE t SET a = (SELECT 1 FROM u)", "DELETE FROM t WHERE `f`(a)", "SELECT f()",
			"SELECT d.sum(a) FROM t", "SELECT (SELECT a FROM u) FROM t FOR UPDATE", "SELECT a FROM t, u FOR UPDATE OF t",
			"SELECT GET_LOCK(a, 1) FROM t", "SET @a = (SELECT a FROM t)", "WITH c AS (SELECT a FROM u) UPDATE t, c SET b = a",
			"CREATE TEMPORARY TABLE t AS SELECT a FROM u",
		},
		UnknownAccess: {
			"", "CALL p()", "EXECUTE s", "HANDLER t READ FIRST", "CREATE TABLE t (a int)", "COMMIT", "ROLLBACK", "SELECT 1; SELECT 2",
			"SELECT /*! f() */ 1", "SELECT 1 # '\n, f() # '", `SELECT 'a\', f()`, "SET STATEMENT a = 1 FOR CALL p", "BEGIN NOT ATOMIC END",
		},
	} {
		for _, query := range queries {
			if got := Parse(query).Access; got != want {
				t.Errorf("Parse(%q).Access = %d, want %d", query, got, want)
			}
		}
	}
}
