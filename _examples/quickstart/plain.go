package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
)

type plainTxKey struct{}

// plainDB replaces Inbox.DB if -inbox=false is set. It runs statements in the transaction of plainTx.
type plainDB struct{}

func (plainDB) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tx, ok := ctx.Value(plainTxKey{}).(*sql.Tx)
	if !ok {
		return nil, errors.New("plainTx is not in front of this handler")
	}

	return tx.ExecContext(ctx, query, args...)
}

// plainTx replaces the inbox if -inbox=false is set. It runs the handler in a transaction, which is committed before
// the ack. Nothing is wrong with it, but it handles every copy of an event.
func plainTx(db *sql.DB) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			tx, err := db.BeginTx(msg.Context(), nil)
			if err != nil {
				return nil, err
			}
			defer tx.Rollback() //nolint:errcheck // does nothing after the commit

			msg.SetContext(context.WithValue(msg.Context(), plainTxKey{}, tx))

			outputs, err := h(msg)
			if err != nil {
				return nil, err
			}

			return outputs, tx.Commit()
		}
	}
}
