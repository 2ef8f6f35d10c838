package main

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/engines/mysql"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	internal "github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// steadyEngine has what differs between the databases of the group steady.
type steadyEngine struct {
	name, driver, parameters string
	statements               internal.Engine
	server                   func(dir string, poolMB int) servers.Server
	compressions             []string // settings that compress the log

	series        string // formats a start, a spacing (both in ms) and a count as rows of seq, hash, stamp and made
	key           string // formats hex digits as a key
	analyze, size string

	setUp    []string
	vacuum   string // removes the entries of deleted records, unless the server does so by itself
	settle   string // finishes the background work that earlier statements have caused
	counters string // bytes of log, and pages read into the buffer pool

	handTable, handClaim, handPurge string
}

var steadyPostgres = steadyEngine{
	name: "PostgreSQL", driver: "pgx", statements: postgres.Engine{},
	compressions: []string{"wal_compression=on", "wal_compression=zstd"},
	server: func(dir string, poolMB int) servers.Server {
		// Autovacuum would add one table's work to another table's counts.
		return servers.NewPostgres(dir, "fsync=on", "autovacuum=off", "shared_preload_libraries=pg_stat_statements",
			fmt.Sprintf("shared_buffers=%dMB", poolMB))
	},

	series: `SELECT seq, md5(seq::text) AS hash, lpad(to_hex(ms), 12, '0') AS stamp, to_timestamp(ms / 1000) AS made
		FROM (SELECT seq, %d + %d * seq::bigint AS ms FROM generate_series(1, %d) AS seq) AS times`,
	key:     `%s::uuid`,
	analyze: `VACUUM ANALYZE {table}`,
	size:    `SELECT pg_total_relation_size('{table}')`,

	setUp:    []string{`CREATE EXTENSION IF NOT EXISTS pg_stat_statements`}, // other statistics lag by seconds
	vacuum:   `VACUUM (INDEX_CLEANUP ON) {table}`,
	settle:   `CHECKPOINT`,
	counters: `SELECT pg_current_wal_insert_lsn() - '0/0', sum(shared_blks_read) FROM pg_stat_statements`,

	handTable: `CREATE TABLE {table} (consumer text, event_id text, processed_at timestamptz NOT NULL, PRIMARY KEY (consumer, event_id))`,
	handClaim: `INSERT INTO {table} VALUES ($1, $2, now()) ON CONFLICT DO NOTHING`,
	handPurge: `DELETE FROM {table} WHERE processed_at < $1`,
}

var steadyMariaDB = steadyEngine{
	name: "MariaDB", driver: "mysql", parameters: "&interpolateParams=true", statements: mysql.Engine{},
	server: func(dir string, poolMB int) servers.Server {
		// The default scan depth asks for more free pages than the small pool has.
		return servers.NewMariaDB(dir, servers.SyncCommits, "--innodb-buffer-pool-load-at-startup=0", "--default-time-zone=+00:00",
			"--innodb-lru-scan-depth=100", fmt.Sprintf("--innodb-buffer-pool-size=%dM", poolMB))
	},

	series: `SELECT seq, md5(seq) AS hash, lpad(hex(ms), 12, '0') AS stamp, from_unixtime(ms DIV 1000) AS made
		FROM (SELECT seq, %d + %d * seq AS ms FROM seq_1_to_%d) AS times`,
	key:     `unhex(%s)`,
	analyze: `ANALYZE TABLE {table}`,
	size:    `SELECT data_length + index_length FROM information_schema.tables WHERE table_schema = '{schema}' AND table_name = 'inbox'`,

	settle: `SET GLOBAL innodb_max_purge_lag_wait = 0`,
	counters: `SELECT sum(IF(variable_name = 'INNODB_LSN_CURRENT', variable_value, 0)),
		sum(IF(variable_name = 'INNODB_PAGES_READ', variable_value, 0)) FROM information_schema.global_status`,

	handTable: `CREATE TABLE {table} (consumer varchar(255), event_id varchar(255), processed_at datetime(6) NOT NULL,
		PRIMARY KEY (consumer, event_id)) COLLATE utf8mb4_bin`,
	handClaim: `INSERT IGNORE INTO {table} VALUES (?, ?, now(6))`,
	handPurge: `DELETE FROM {table} WHERE processed_at < ?`,
}

func (e steadyEngine) open(addr string) (*sql.DB, error) {
	db, err := sql.Open(e.driver, addr+e.parameters)
	if err != nil {
		return nil, err
	}

	db.SetMaxIdleConns(2 * consumers)

	return db, nil
}

type serverCounters struct{ log, reads float64 }

// count returns by how much work raises the server's counters.
func (e steadyEngine) count(ctx context.Context, db *sql.DB, work func() error) (serverCounters, error) {
	before, err := e.read(ctx, db)
	if err != nil {
		return serverCounters{}, err
	}

	if err := work(); err != nil {
		return serverCounters{}, err
	}

	after, err := e.read(ctx, db)

	return serverCounters{log: after.log - before.log, reads: after.reads - before.reads}, err
}

func (e steadyEngine) read(ctx context.Context, db *sql.DB) (c serverCounters, err error) {
	if err := execAll(ctx, db, e.settle); err != nil {
		return c, err
	}

	err = db.QueryRowContext(ctx, e.counters).Scan(&c.log, &c.reads)

	return c, err
}
