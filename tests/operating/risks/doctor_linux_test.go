//go:build linux && !sharedservers

package risks_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func start(t *testing.T, engine testdb.Engine, server servers.Server) *testdb.DB {
	t.Helper()

	return testdb.OpenOn(t, engine, servers.StartPrivate(t, server).Addr())
}

func TestCheckOfPostgres(t *testing.T) {
	t.Parallel()

	unsafe := start(t, testdb.PQ, servers.NewPostgres(t.TempDir(), "fsync=off", "full_page_writes=off"))
	requireNames(t, unsafe.New(t), "fsync", "full_page_writes")

	db := start(t, testdb.PGX, servers.NewPostgres(t.TempDir(), "fsync=on"))
	ib := db.New(t)
	requireNames(t, ib)
	requireNames(t, connect(t, db, db.DSN+"&synchronous_commit=local"))
	requireNames(t, connect(t, db, db.DSN+"&synchronous_commit=off"), "synchronous_commit")

	db.Exec(t, "CREATE ROLE billing LOGIN")
	service := connect(t, db, strings.Replace(db.DSN, "postgres@", "billing@", 1))
	requireFinding(t, service, "privileges", db.Schema)
	db.Exec(t, "GRANT USAGE ON SCHEMA "+db.Schema+" TO billing")
	db.Exec(t, "GRANT SELECT, INSERT ON ALL TABLES IN SCHEMA "+db.Schema+" TO billing")
	requireFinding(t, service, "privileges", "UPDATE", "DELETE", "GRANT")
	db.Exec(t, "GRANT UPDATE, DELETE ON ALL TABLES IN SCHEMA "+db.Schema+" TO billing")
	requireNames(t, service)

	db.Exec(t, "ALTER TABLE "+db.Table("inbox_payloads")+" SET UNLOGGED, ENABLE ROW LEVEL SECURITY")
	requireFinding(t, ib, "unlogged-tables", "inbox_payloads")
	requireFinding(t, ib, "row-level-security", "pg_dump")
}

func TestCheckOfMySQL(t *testing.T) {
	t.Parallel()

	db := start(t, testdb.MySQL, servers.NewMariaDB(t.TempDir(), "--log-bin=binlog", "--sync-binlog=0", "--innodb-doublewrite=OFF"))
	ib := db.New(t)
	db.Exec(t, "CREATE TABLE charges (id integer) ENGINE = MyISAM")
	requireNames(t, ib, "innodb_doublewrite", "innodb_flush_log_at_trx_commit", "storage-engine", "sync_binlog")
	requireFinding(t, ib, "storage-engine", "charges")

	db.Exec(t, "SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL sync_binlog = 1")
	db.Exec(t, "ALTER TABLE charges ENGINE = InnoDB")
	requireNames(t, ib, "innodb_doublewrite")
	require.Equal(t, "on a default server", check(t, testdb.Open(t, testdb.MySQL).New(t))["innodb_doublewrite"], "")

	dsn := strings.Replace(db.DSN, "root@", "billing@", 1)
	db.Exec(t, "DELETE FROM mysql.db; FLUSH PRIVILEGES") // MariaDB opens databases named test_* to everybody
	db.Exec(t, "CREATE USER billing@localhost")
	db.Exec(t, "GRANT INSERT ON "+db.Schema+".* TO billing@localhost")
	requireFinding(t, connect(t, db, dsn), "privileges", "SELECT")
	db.Exec(t, "GRANT SELECT ON "+db.Schema+".* TO billing@localhost")
	requireFinding(t, connect(t, db, dsn), "privileges", "UPDATE", "DELETE")
	db.Exec(t, "GRANT UPDATE, DELETE ON "+db.Schema+".* TO billing@localhost")
	requireNames(t, connect(t, db, dsn), "innodb_doublewrite")
}
