package cli

import (
	"cmp"
	"maps"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

// withoutClientParameters removes the parameters of other PostgreSQL clients from a DSN. It registers the resulting
// configuration with pgx, and returns the name to pass to sql.Open.
func withoutClientParameters(dsn string) string {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return dsn // connecting reports the error
	}

	// Services use these settings behind PgBouncer, where named prepared statements fail.
	params := config.RuntimeParams
	pooled := config.StatementCacheCapacity == 0 ||
		params["binary_parameters"] != "" ||
		params["statement_cache_mode"] != "" ||
		params["prefer_simple_protocol"] != "" ||
		params["pgbouncer"] != ""

	if pooled && config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		const defaultCapacity = 512

		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
		config.DescriptionCacheCapacity = cmp.Or(config.DescriptionCacheCapacity, defaultCapacity)
	}

	if mode := params["gssencmode"]; mode == "disable" || mode == "prefer" { // pgx cannot honour "require"
		delete(params, "gssencmode")
	}

	maps.DeleteFunc(params, func(name, _ string) bool { return clientParameter.MatchString(name) })

	return stdlib.RegisterConnConfig(config)
}

// clientParameter matches settings of other PostgreSQL clients and tools that pgx would send to the server, which
// refuses them. Settings that select the server or secure the connection are not listed, because ignoring them would be
// unsafe.
var clientParameter = regexp.MustCompile(
	`^(pool_\w+|binary_parameters|disable_prepared_binary_result|fallback_application_name|load_balance_hosts|` +
		`keepalives\w*|` +
		`statement_cache_mode|prefer_simple_protocol|pgbouncer|sslcompression|x-[\w-]+)$`)
