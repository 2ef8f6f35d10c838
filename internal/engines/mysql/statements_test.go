package mysql

import "testing"

func TestKeepsTransaction(t *testing.T) {
	t.Parallel()

	for statement, want := range map[string]struct{ alone, inBatch bool }{
		"INSERT INTO t VALUES (?)":                       {true, true},
		"\n\tupdate\nt SET a = 1;\n":                     {true, true},
		"-- name: Get :one\nSELECT a FROM t":             {true, true},
		"/* trace */ WITH d AS (SELECT 1) DELETE FROM t": {true, true},
		"SAVEPOINT inbox_1":                              {true, false},
		"ROLLBACK TO SAVEPOINT inbox_1":                  {true, false},
		"ROLLBACK AND CHAIN":                             {},
		"BEGIN":                                          {},
		"CALL charge(?)":                                 {},
		"CREATE TABLE t SELECT 1":                        {},
		"SELECT 1; ROLLBACK; INSERT INTO t VALUES (1)":   {},
		"/*!CREATE TABLE t */ SELECT 1":                  {},
		"/*M! CREATE TABLE t */ SELECT 1":                {},
		"-- select \nCOMMIT":                             {},
		"--\nCREATE TABLE t\nSELECT 1":                   {},
		"":                                               {},
	} {
		if alone, inBatch := keepsTransaction(statement, false), keepsTransaction(statement, true); alone != want.alone || inBatch != want.inBatch {
			t.Errorf("keepsTransaction(%q) = %t alone, %t in a batch", statement, alone, inBatch)
		}
	}
}
