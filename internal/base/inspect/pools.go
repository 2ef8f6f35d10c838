package inspect

import (
	"database/sql"
	"reflect"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Pool identifies a sql.DB or a pgxpool.Pool.
type Pool struct {
	address uintptr
	Limit   int // of its connections; 0: none
}

// PoolsHeldBy returns the limited pools under db of which each subscription of sub holds a connection until its message
// is acked. Only watermill-sql's subscriber does that.
func PoolsHeldBy(sub message.Subscriber, db *sql.DB) (held []Pool) {
	v := innermost[subscribing](sub)
	if !belongsTo(v, "-sql") {
		return nil
	}

	shared := poolsUnder(reflect.ValueOf(db))
	own := 0 // the limit of a pool in between, which only the subscribers use

	for _, pool := range poolsUnder(field(v, "db")) {
		switch {
		case !slices.Contains(shared, pool):
			own = max(own, pool.Limit)
		case pool.Limit > 0 && (own == 0 || own >= pool.Limit):
			held = append(held, pool)
		}
	}

	return held
}

// poolFields lead from an adapter to its pool: in watermill-sql, sqlx, sql.DB, a wrapped connector, Inbox.DB and pgx's
// package stdlib.
var poolFields = []string{"SQLBeginner", "Conn", "DB", "connector", "Connector", "pool"}

// poolsUnder follows v through adapters and connectors, and returns the pools on the way.
func poolsUnder(v reflect.Value) (pools []Pool) {
	const maxSteps = 12

	for range maxSteps {
		if v = field(v); v.Kind() != reflect.Struct {
			break
		}

		switch size := field(v, "maxConns"); {
		case !v.CanAddr():
		case v.Type() == reflect.TypeFor[sql.DB]():
			db, _ := reflect.TypeAssert[*sql.DB](exported(v).Addr())
			pools = append(pools, Pool{v.Addr().Pointer(), db.Stats().MaxOpenConnections})
		case strings.HasSuffix(v.Type().PkgPath(), "/pgxpool") && size.CanInt():
			return append(pools, Pool{v.Addr().Pointer(), int(size.Int())})
		}

		next := slices.IndexFunc(poolFields, func(name string) bool { return field(v, name).IsValid() })
		if next < 0 {
			break
		}

		v = field(v, poolFields[next])
	}

	return pools
}
