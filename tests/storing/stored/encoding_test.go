package stored_test

import (
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAnErrorThatTheDatabaseCannotWriteStopsNobody(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	dsn := servers.Addr(t, "postgres")
	pool := testdb.OpenOn(t, testdb.PQ, dsn)
	name := pool.Schema + "_latin"
	pool.Exec(t, `CREATE DATABASE "`+name+`" ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0`)
	t.Cleanup(func() { pool.Exec(t, `DROP DATABASE "`+name+`"`) })

	db := testdb.OpenOn(t, testdb.PQ, strings.Replace(dsn, "/postgres?", "/"+name+"?", 1))
	p := start(t, db.New(t))
	p.store(t, "e1", "e2")

	failing, fine := p.next(t), p.next(t)
	err := inbox.InTx(failing.Context(), func(*sql.Tx) error { return errors.New("no customer 語") })
	require.ErrorNames(t, err, "no customer")
	failing.Nack()

	r := awaitRow(t, db, failing.UUID, "the attempt is recorded", func(r row) bool { return r.owner == "" })
	require.Equal(t, "error", r.lastError, "no customer ?")
	fine.Ack()
	awaitFinished(t, db, fine.UUID)
}
