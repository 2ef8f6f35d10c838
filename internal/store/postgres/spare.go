package postgres

import (
	"context"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.SpareKeeper = Engine{}

const (
	setSpare     = `SAVEPOINT ` + store.SpareName
	releaseSpare = `RELEASE SAVEPOINT ` + store.SpareName

	// inTransaction is the status in a transaction that no error has aborted.
	inTransaction = 'T'

	// withSpare follows an INSERT. Drivers report the row count of the last statement only, so a setting carries it there.
	withSpare = ` RETURNING set_config('watermill_inbox.claimed', $1, true); ` + setSpare +
		`; SELECT WHERE current_setting('watermill_inbox.claimed', true) = $1`
)

// CanKeepSpare reads the status that the server has sent with its last answer.
func (Engine) CanKeepSpare(tx *store.Tx) (can bool) {
	_ = tx.OnConn(func(driverConn any) error { // a closed connection fails the release
		if tx.Status == nil {
			tx.Status = statusOf(driverConn)
		}

		can = tx.Status != nil && tx.Status() == inTransaction

		return nil
	})

	return can && acceptsScripts(tx)
}

// RenewSpare releases first: savepoints of one name would nest, and each would hold a slot in the server's lock table.
func (Engine) RenewSpare() string { return releaseSpare + `; ` + setSpare }

// ReleaseSpare returns a statement, because changing a row that an outer level has locked allocates a multixact.
func (Engine) ReleaseSpare() string { return releaseSpare }

// execClaim runs an INSERT of one row whose first argument is the event's key. If the transaction wants a spare, the same
// request sets it. Such a request cannot have parameters, so an event with unusual characters gets no spare.
func execClaim(ctx context.Context, tx *store.Tx, insert string, args ...any) (inserted int64, err error) {
	wanted := tx.WantsSpare
	tx.WantsSpare = false

	var literals []string
	if wanted && (Engine{}).CanKeepSpare(tx) {
		literals = asLiterals(args)
	}

	if literals == nil {
		return tx.Exec(ctx, insert, args...)
	}

	inserted, err = tx.ExecInline(ctx, insert+withSpare, func(sql string) string { return inline(sql, literals) })

	switch {
	case err != nil:
	case inserted > 0:
		tx.KeepSpare(true)
	default: // another claim may follow, and IsClaimedBy recognises only the rows of the top level
		tx.PrecedeNextExec(releaseSpare)
	}

	return inserted, err
}

// asLiterals returns nil unless all arguments mean the same between quotes under any setting and encoding.
func asLiterals(args []any) []string {
	literals := make([]string, len(args))

	for i, arg := range args {
		switch arg.(type) {
		case string, int64:
			literals[i] = fmt.Sprint(arg)
		default:
			return nil
		}

		if strings.ContainsFunc(literals[i], func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' }) {
			return nil
		}
	}

	return literals
}

// inline replaces the parameters $1 to $9 of one of the engine's statements, which have no other dollar signs.
func inline(sql string, literals []string) string {
	var b strings.Builder

	b.Grow(2 * len(sql))

	for {
		before, after, found := strings.Cut(sql, "$")
		if b.WriteString(before); !found {
			return b.String()
		}

		b.WriteByte('\'')
		b.WriteString(literals[after[0]-'1'])
		b.WriteByte('\'')

		sql = after[1:]
	}
}
