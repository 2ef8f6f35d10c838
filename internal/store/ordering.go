package store

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// OrderingKey is the hash of a queue and a user's ordering key. 0 means that a message has no ordering key.
//
// At most one stored message of an ordering key is due or leased: the oldest message that is not a dead letter, except
// that requeued messages go first. The other messages wait, and all messages wait while a dead letter blocks the key.
// Only a transaction that holds the ordering key's lock may change which message is due.
type OrderingKey int64

// OrderingKeyOf hashes an ordering key. A collision of two keys is very unlikely, and only costs some concurrency.
func OrderingKeyOf(queue identity.Key, key string) OrderingKey {
	if key == "" {
		return 0
	}

	hash := sha256.Sum256(identity.AppendPrefixed(identity.AppendPrefixed(nil, queue[:]), key))

	// The shift makes the hash positive, and the lowest bit keeps it from being 0.
	return OrderingKey(binary.BigEndian.Uint64(hash[:])>>1) | 1
}

// An ordering key is occupied while it has a stored message that is not a dead letter, or has a dead letter that blocks
// it. A message that comes straight from the broker may be handled only while its ordering key is not occupied.
// Otherwise it is stored behind the earlier messages.
//
// The test for an occupied key needs no lock. It only has to begin after the previous message of the key was committed
// or stored, because a stored message leaves the table only after its effects are committed. If the key is released
// just after the test, the message is stored needlessly, and the queue makes it due at once.

// OccupiedKeys is a set of ordering keys that are occupied.
type OccupiedKeys map[OrderingKey]bool

// OccupiedKeyStatements find out whether ordering keys are occupied.
type OccupiedKeyStatements interface {
	// OccupiedQuery returns a query for the occupied keys among order. The query has no arguments, so that it takes one
	// round trip. If shardKey is set, it routes the query, and order has a single key.
	OccupiedQuery(order []OrderingKey, shardKey ShardKey) (string, error)
}

// LockingClaimer is implemented by engines whose ordinary claim cannot test [Event].UnlessOccupied, because the test
// would lock the rows that it reads.
type LockingClaimer interface {
	// ClaimUnlessOccupied returns a statement that claims an event and tests its ordering key, or "" if the server has
	// no such statement. The statement works only for a transaction's first and only event.
	ClaimUnlessOccupied(conn Connection) string
}

// PrepareClaim is called before a transaction that claims events with the ordering keys in order. It decides who tests
// whether these keys are occupied:
//
//   - If the claim's statement can test them, inClaim is true, and the caller sets [Event].UnlessOccupied.
//   - Otherwise PrepareClaim tests them now, and returns the occupied keys.
//
// alone says that the claim has one event and is the transaction's first statement, which a [LockingClaimer] requires.
func (db *DB) PrepareClaim(
	ctx context.Context, order []OrderingKey, shardKey ShardKey, alone bool,
) (occupied OccupiedKeys, inClaim bool, err error) {
	engine, needsOtherStatement := db.Engine.(LockingClaimer)
	if !needsOtherStatement {
		return nil, true, nil
	}

	statement := engine.ClaimUnlessOccupied(db.connectionOf(nil)) // needs only the description of the server
	serverHasStatement := statement != ""
	if serverHasStatement && alone && shardKey == nil {
		db.prepareAlso(ctx, statement)

		return nil, true, nil
	}

	occupied, err = db.FindOccupied(ctx, order, shardKey)

	return occupied, false, err
}

// FindOccupied returns the occupied keys among order. It runs outside a transaction, which saves round trips.
func (db *DB) FindOccupied(ctx context.Context, order []OrderingKey, shardKey ShardKey) (OccupiedKeys, error) {
	var occupied []OrderingKey

	query, err := db.Ledger.OccupiedQuery(order, shardKey)
	if err == nil {
		err = db.Pool.SelectContext(ctx, &occupied, db.fill(query))
	}

	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoTransaction, db.explain(err))
	}

	return setOf(occupied), nil
}

// FindOccupied returns the occupied keys among order, as the transaction sees them.
func (tx *Tx) FindOccupied(ctx context.Context, order []OrderingKey) (OccupiedKeys, error) {
	query, err := tx.db.Ledger.OccupiedQuery(order, nil)
	if err != nil {
		return nil, err
	}

	occupied, err := Rows(ctx, tx, ScanValue[OrderingKey], query)

	return setOf(occupied), err
}

func setOf(keys []OrderingKey) OccupiedKeys {
	occupied := make(OccupiedKeys)
	for _, key := range keys {
		occupied[key] = true
	}

	return occupied
}

// JoinOrderingKeys returns the keys as comma-separated SQL literals.
func JoinOrderingKeys(order []OrderingKey) string {
	var list []byte

	for i, key := range order {
		if i > 0 {
			list = append(list, ',')
		}

		list = fmt.Append(list, int64(key))
	}

	return string(list)
}
