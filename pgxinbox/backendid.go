package pgxinbox

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

// The lock watch needs the id of the server process that runs a statement. A pooler such as PgBouncer reports a random
// number instead, and may run each statement in another process. So an id counts only if the server has confirmed it.
// Without an id, the inbox's slower deadlock watch takes over.

// backendIDKey is the key of the confirmed id, or of 0, in a connection's custom data.
const backendIDKey = "github.com/watermill-inbox/inbox/pgxinbox.backendID"

// learnBackendID costs one round trip in the life of a connection, which must be outside a transaction.
func learnBackendID(ctx context.Context, conn *pgconn.PgConn) {
	if _, isKnown := conn.CustomData()[backendIDKey]; isKnown {
		return
	}

	results, err := conn.Exec(ctx, `SELECT pg_backend_pid()`).ReadAll()
	if err != nil { // the caller's statement reports a broken connection
		return
	}

	id := int64(conn.PID())
	if string(results[0].Rows[0][0]) != strconv.FormatInt(id, 10) {
		id = 0
	}

	conn.CustomData()[backendIDKey] = id
}

// backendID returns the confirmed id of a connection's server process, or 0.
func backendID(conn *pgconn.PgConn) int64 {
	id, _ := conn.CustomData()[backendIDKey].(int64)

	return id
}
