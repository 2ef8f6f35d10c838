package store

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// OrderingKey identifies the messages of a queue that have the same ordering key; 0 is none.
//
// Of the messages with an ordering key that are not dead letters, only one is due or leased: the first by seq, but requeued
// ones go before the others. The rest wait, and all wait while a dead letter blocks the key.
// Changing this requires the lock of the ordering key.
type OrderingKey int64

// OrderingKeyOf hashes an ordering key. Two different keys have the same hash once in 2^63 cases, which only costs some
// concurrency.
func OrderingKeyOf(queue identity.Key, key string) OrderingKey {
	if key == "" {
		return 0
	}

	hash := sha256.Sum256(identity.AppendPrefixed(identity.AppendPrefixed(nil, queue[:]), key))

	return OrderingKey(binary.BigEndian.Uint64(hash[:])>>1) | 1
}

// An ordering key is held while it has a stored message that is not a dead letter, or a dead letter that blocks it. A message
// that comes straight from the broker may only be handled while its key is not held; otherwise it is stored behind the others.
//
// The test takes no lock. It only has to begin after the previous message of the key was committed or stored, and a stored message
// leaves the table only after its effects are committed. An outdated "held" stores a message needlessly, and Store makes it due.

// HeldKeys is a set of ordering keys that are held.
type HeldKeys map[OrderingKey]bool

// HoldStatements tell whether ordering keys are held.
type HoldStatements interface {
	// HeldQuery returns a statement without arguments, so that it takes one round trip. Its rows are the held keys among
	// order. A shard key routes the statement, and comes with a single ordering key.
	HeldQuery(order []OrderingKey, shardKey ShardKey) (string, error)
}

// LockingClaimer is an engine whose ordinary claim cannot test [Event].UnlessHeld, because it would lock the rows that it reads.
type LockingClaimer interface {
	// ClaimUnlessHeld returns the statement with which Claim tests the key of a transaction's first and only event, or "" if the
	// server has no such statement.
	ClaimUnlessHeld(s Session) string
}

// PrepareClaim is called before a transaction that claims events of these ordering keys. alone says that the claim is the
// transaction's first statement, and has one event. PrepareClaim returns the held keys, or inClaim if Claim will test them.
func (db *DB) PrepareClaim(ctx context.Context, order []OrderingKey, shardKey ShardKey, alone bool) (held HeldKeys, inClaim bool, err error) {
	engine, locks := db.Engine.(LockingClaimer)
	if !locks {
		return nil, true, nil
	}

	if statement := engine.ClaimUnlessHeld(db.sessionOn(nil)); statement != "" && alone && shardKey == nil {
		db.prepareAlso(ctx, statement)

		return nil, true, nil
	}

	held, err = db.FindHeld(ctx, order, shardKey)

	return held, false, err
}

// FindHeld returns the held keys among order. It uses no transaction, which would take further round trips.
func (db *DB) FindHeld(ctx context.Context, order []OrderingKey, shardKey ShardKey) (held HeldKeys, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: %w", errNoTransaction, db.explain(err))
		}
	}()

	query, err := db.Ledger.HeldQuery(order, shardKey)
	if err != nil {
		return nil, err
	}

	rows, err := db.Pool.QueryContext(ctx, db.fill(query))
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for held = make(HeldKeys); rows.Next(); {
		if err := held.scan(rows); err != nil {
			return nil, err
		}
	}

	return held, rows.Err()
}

// FindHeld returns the held keys among order, as the transaction sees them.
func (tx *Tx) FindHeld(ctx context.Context, order []OrderingKey) (HeldKeys, error) {
	query, err := tx.db.Ledger.HeldQuery(order, nil)
	if err != nil {
		return nil, err
	}

	held := make(HeldKeys)

	return held, tx.Each(ctx, held.scan, query)
}

func (h HeldKeys) scan(rows *sql.Rows) error {
	var key OrderingKey

	err := rows.Scan(&key)
	h[key] = true

	return err
}

// JoinOrderingKeys returns the keys as SQL literals with commas between them.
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
