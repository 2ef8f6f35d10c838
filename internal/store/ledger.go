package store

import (
	"cmp"
	"context"
	"database/sql"
	"hash/crc32"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Ledger has what handlers' transactions need. If several events share a transaction ([Tx].Batch), lists are ordered by
// key, and rows are written and locked in that order, so that two such transactions never deadlock.
type Ledger interface {
	HoldStatements
	DeprecatedStatements

	// Claim records events as processed, unless they are on record, and returns the keys of those that were not. It waits for
	// other transactions that have claimed one of them; in a batch, not for long, since all others wait too.
	Claim(ctx context.Context, tx *Tx, events []Event) (Keys, error)
	// ClaimLeased does so for events whose messages are stored, and locks the messages. It returns the keys of those that were
	// leased with this token and not processed.
	ClaimLeased(ctx context.Context, tx *Tx, tokens []Token) (Keys, error)
	// ClaimOrphan records an unprocessed event as processed if its message is gone: no worker would handle it.
	ClaimOrphan(ctx context.Context, tx *Tx, key identity.Key) (bool, error)
	// IsOpen reports whether the transaction that has claimed an event is still open: a handler may have ended it with a
	// statement, which database/sql does not notice. If thorough, it also detects another transaction in its place.
	IsOpen(ctx context.Context, tx *Tx, claimed identity.Key, thorough bool) (bool, error)
	// Unclaim makes events unprocessed that the batch with this stamp has claimed. They can be claimed again, see ClaimOrphan.
	Unclaim(ctx context.Context, tx *Tx, stamp string, keys []identity.Key) error
	// StoreEvents writes events that are not on record, as unprocessed, and returns their keys. It does not wait for long for
	// another transaction that is processing one of them.
	StoreEvents(ctx context.Context, tx *Tx, events []Event) (Keys, error)

	// Owned returns the keys of messages that are still leased with this token, even if the lease has expired.
	Owned(ctx context.Context, tx *Tx, tokens []Token) (Keys, error)
	// Processed looks events up, and tests whether they are processed.
	Processed(ctx context.Context, tx *Tx, keys []identity.Key) (Sightings, error)
	// Duplicates returns the records of the processed events among keys, with their outputs, in one statement.
	Duplicates(ctx context.Context, tx *Tx, keys []identity.Key) (Records, error)
	// Record returns what is on record about an event, with its outputs if wanted.
	Record(ctx context.Context, tx *Tx, key identity.Key, outputs bool) (Record, error)
	// StoreOutputs stores the encoded outputs of an event, and returns false if the event is not on record.
	StoreOutputs(ctx context.Context, tx *Tx, key identity.Key, messages []byte) (bool, error)
	// Steps returns the results that are kept of an event's steps, the oldest first. KeepStep keeps one, unless there is one.
	Steps(ctx context.Context, tx *Tx, key identity.Key) ([]Step, error)
	KeepStep(ctx context.Context, tx *Tx, key identity.Key, step string, result []byte) error
	// HasMessage reports whether an event's message is stored. With lock, it waits for the message's lock and takes it.
	HasMessage(ctx context.Context, tx *Tx, key identity.Key, lock bool) (bool, error)
	// StoreProbeMessage stores a message for the write probe, which rolls it back.
	StoreProbeMessage(ctx context.Context, tx *Tx, key identity.Key, data []byte) error
	// DeleteMessages deletes stored messages that the transaction has locked.
	DeleteMessages(ctx context.Context, tx *Tx, keys []identity.Key) error
}

// Token is the fencing token of a leased message, which is needed to write about it. It is valid as long as the message's
// row has this owner and number.
type Token struct {
	Key, Owner identity.Key
	Number     int64
}

// Keys is a set of keys.
type Keys map[identity.Key]bool

// Event is an event with its key.
type Event struct {
	identity.Event
	Key    identity.Key
	Former *Event // its identity before a change, see inbox.WithFormerIdentity; or nil

	Fingerprint Fingerprint // of the delivered payload
	ShardKey    ShardKey
	UnlessHeld  OrderingKey // Claim leaves the event out while this key is held; set only as [DB.PrepareClaim] allows
}

// HasOrderingKey reports whether Claim has to test the event's ordering key.
func (e Event) HasOrderingKey() bool { return e.UnlessHeld != 0 }

// Record is what the ledger has on an event. It is zero if the event is not on record.
type Record struct {
	Known       bool
	Processed   bool
	Fingerprint Fingerprint
	Outputs     []byte // encoded; empty if there are none, or if they were not wanted
}

// Records has the records of several events.
type Records map[identity.Key]Record

// ProcessedRecords runs a statement that returns the columns key, fingerprint and outputs of processed events.
func (tx *Tx) ProcessedRecords(ctx context.Context, statement string, args ...any) (Records, error) {
	found := make(Records)

	return found, tx.Each(ctx, func(rows *sql.Rows) error {
		var key identity.Key

		r := Record{Known: true, Processed: true}
		err := rows.Scan(&key, &r.Fingerprint, &r.Outputs)
		found[key] = r

		return err
	}, statement, args...)
}

// ReadOutputs returns the outputs of an event, in a transaction of its own. It waits for the end of an outage.
func (db *DB) ReadOutputs(ctx context.Context, event Event) (wire.Outputs, error) {
	var record Record

	read := func(tx *Tx) (err error) {
		record, err = db.Ledger.Record(ctx, tx, event.Key, true)

		return err
	}

	err := db.Outages.For(event.ShardKey).Hold(ctx, func() error {
		return db.Retry(func() error { return db.inTx(ctx, Limits{ShardKey: event.ShardKey}, read) }, nil)
	})
	if err != nil {
		return wire.Outputs{}, err
	}

	return wire.DecodeOutputs(record.Outputs)
}

// Step is what an external call has returned, see inbox.Once.
type Step struct {
	Name   string
	Result []byte
}

// ScanStep reads the columns name and result.
func ScanStep(rows *sql.Rows, s *Step) error { return rows.Scan(&s.Name, &s.Result) }

// SetShardKey puts the event and its former identity on the same shard.
func (e *Event) SetShardKey(key ShardKey) {
	if e.ShardKey = key; e.Former != nil {
		e.Former.ShardKey = key
	}
}

// Fingerprint is a checksum of an event's payload, which tells a different event with the same id from a duplicate. 0 means
// unknown. Fingerprints are stored data: do not change how they are computed.
type Fingerprint int32

// castagnoli selects CRC-32C, which processors compute at many gigabytes per second. Deduplication does not depend on it.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// FingerprintOf never returns 0.
func FingerprintOf(payload []byte) Fingerprint {
	return Fingerprint(cmp.Or(crc32.Checksum(payload, castagnoli), 1))
}

// Differs reports whether both fingerprints are known and not equal.
func (f Fingerprint) Differs(other Fingerprint) bool { return f != 0 && other != 0 && f != other }

// Sighting describes an event that a statement has found on record.
type Sighting struct {
	Fingerprint Fingerprint
	Matches     bool // the condition that the statement tests
}

// Sightings has an entry for each requested key that is on record.
type Sightings map[identity.Key]Sighting

// Sightings runs a statement that returns the columns key, fingerprint and a condition.
func (tx *Tx) Sightings(ctx context.Context, statement string, args ...any) (Sightings, error) {
	found := make(Sightings)

	return found, tx.Each(ctx, func(rows *sql.Rows) error {
		var (
			key identity.Key
			s   Sighting
		)

		err := rows.Scan(&key, &s.Fingerprint, &s.Matches)
		found[key] = s

		return err
	}, statement, args...)
}
