//go:build pgdriver

package testdb

import _ "github.com/uptrace/bun/driver/pgdriver" // registers "pg"

// With the build tag pgdriver, bun's driver takes the place of lib/pq. See .ci/run drivers.
func init() {
	PQ.Driver = "pg"
	All, Postgres, Servers = []Engine{PQ}, []Engine{PQ}, []Engine{PQ}
}
