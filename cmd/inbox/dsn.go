package main

import (
	"maps"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

var (
	sqliteFile   = regexp.MustCompile(`^(file:|[^=:@?]+\.(db|sqlite3?)(\?|$))`)
	sqliteScheme = regexp.MustCompile(`^sqlite3?:(//)?`)
	pgxScheme    = regexp.MustCompile(`^pgx[45]?://`)
	mysqlScheme  = regexp.MustCompile(`^mysql://(.*@(tcp|unix)\()`) // before a DSN in the driver's syntax
)

// normalizeDSN converts a DSN from a service's configuration, an env file or a migration tool to a form that connectTo recognises.
func normalizeDSN(dsn string) string {
	dsn = trimPasted(dsn)

	if last := len(dsn) - 1; last > 1 && dsn[0] == dsn[last] && (dsn[0] == '"' || dsn[0] == '\'') {
		dsn = dsn[1:last]
	}

	if sqliteFile.MatchString(dsn) {
		return "sqlite:" + dsn
	}

	dsn = sqliteScheme.ReplaceAllString(dsn, "sqlite:")
	dsn = pgxScheme.ReplaceAllString(dsn, "postgres://")

	return mysqlScheme.ReplaceAllString(dsn, "$1")
}

// clientParameter matches settings of pgxpool, lib/pq, libpq and golang-migrate that pgx would send to the server, which refuses
// them. Settings that select the server or secure the connection are not listed, because ignoring them would be unsafe.
var clientParameter = regexp.MustCompile(
	`^(pool_\w+|binary_parameters|disable_prepared_binary_result|fallback_application_name|load_balance_hosts|keepalives\w*|x-[\w-]+)$`)

// withoutClientParameters returns the name under which the driver pgx opens a DSN that was written for another PostgreSQL client.
func withoutClientParameters(dsn string) string {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return dsn // connecting reports the error
	}

	// Services set binary_parameters behind PgBouncer, where named prepared statements fail.
	if config.RuntimeParams["binary_parameters"] != "" && config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}

	maps.DeleteFunc(config.RuntimeParams, func(name, _ string) bool { return clientParameter.MatchString(name) })

	return stdlib.RegisterConnConfig(config)
}

// trimPasted removes the byte order mark, white space and line ending that surround a value taken from a file.
func trimPasted(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

// trimLineEnd removes only the byte order mark and line ending, from a name in which spaces are significant.
func trimLineEnd(text string) string {
	return strings.TrimRight(strings.TrimPrefix(text, "\ufeff"), "\r\n")
}
