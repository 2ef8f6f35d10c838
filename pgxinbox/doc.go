// Package pgxinbox commits the writes of pgx code together with the record of the event. [NewPool] serves existing
// repositories, which join the handler's transaction through the context:
//
//	queries := billing.New(pgxinbox.NewPool(ib, pool))
//
// [TxFromContext] returns the transaction itself as a [pgx.Tx]:
//
//	func charge(msg *message.Message) error {
//		tx, ok := pgxinbox.TxFromContext(msg.Context())
//		if !ok {
//			return errors.New("no inbox on pgx in front of this handler")
//		}
//
//		return billing.New(tx).CreateCharge(msg.Context(), orderOf(msg))
//	}
//
// The inbox needs a [database/sql.DB] of pgx. It can share the pool of the service, in which pgx prepares the statements:
//
//	pool, err := pgxpool.New(ctx, dsn)
//	db := stdlib.OpenDBFromPool(pool)
//	db.SetMaxOpenConns(int(pool.Config().MaxConns)) // or the inbox takes a pool that is in use for a database that is away
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithoutPreparedStatements())
package pgxinbox
