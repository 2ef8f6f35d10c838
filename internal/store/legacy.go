package store

import (
	"context"
	"database/sql"
	"slices"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// The legacy format recorded versions up to 6. The current format began again at 1, and continues at 7.
const lastLegacyVersion = 6

func isLegacyVersion(version int) bool { return version > 1 && version <= lastLegacyVersion }

const errLegacy = schemaError("inbox tables have the legacy format: stop the processes of that version, " +
	"then call Inbox.Migrate or run inbox migrate (see docs/upgrading.md)")

// Converter is implemented by the engines that had the legacy format.
type Converter interface {
	// Conversion returns the statements to run before and after all migrations to convert legacy tables. They contain the
	// placeholders of [Tables.Fill].
	Conversion(t Tables, found Catalog) (before, after []string)
	// RefuseLegacy returns a statement that fails with the text on legacy tables.
	RefuseLegacy(t Tables, text string) string
	// LegacyEvents returns the next events, ordered by key, whose key contains a time that no longer counts. Their strings are
	// the ledger's printable forms.
	LegacyEvents(ctx context.Context, tx *Tx, after identity.Key, limit int) ([]Event, error)
	// ChangeKeys changes the keys of events with their outputs and messages, unless the new key is already on record.
	ChangeKeys(ctx context.Context, tx *Tx, changes []KeyChange) error
	// FenceLegacyKeys makes the claims of a legacy process fail if their key has an implausible time. That process would not find
	// the converted records, and would handle their events again.
	FenceLegacyKeys(ctx context.Context, tx *Tx) error
	// CopyRecord records the new key as processed, with the outputs of the old key, if only the old key is on record.
	CopyRecord(ctx context.Context, tx *Tx, change KeyChange) error
}

// KeyChange has two keys of one event.
type KeyChange struct{ Old, New identity.Key }

// ScanLegacyEvent reads the columns key, consumer, source and event_id.
func ScanLegacyEvent(rows *sql.Rows, e *Event) error {
	return rows.Scan(&e.Key, &e.Consumer, &e.Source, &e.ID)
}

// convertKeys gives legacy rows their current keys where the ledger has enough to compute them. formerKeyEngine finds the rest.
func convertKeys(ctx context.Context, tx *Tx, converter Converter) error {
	const batchSize = 1000

	var cursor identity.Key

	for {
		events, err := converter.LegacyEvents(ctx, tx, cursor, batchSize)
		if err != nil {
			return err
		}

		if len(events) == 0 {
			break
		}

		if err := converter.ChangeKeys(ctx, tx, keyChanges(events)); err != nil {
			return err
		}

		cursor = events[len(events)-1].Key
	}

	if cursor == (identity.Key{}) { // no event is affected
		return nil
	}

	return converter.FenceLegacyKeys(ctx, tx)
}

func keyChanges(events []Event) (changes []KeyChange) {
	taken := make(Keys)

	for _, e := range events {
		if key, ok := identity.ConvertKey(e.Key, e.Event); ok && !taken[key] {
			taken[key] = true

			changes = append(changes, KeyChange{Old: e.Key, New: key})
		}
	}

	return changes
}

// formerKeyEngine recognises events that a converted database holds under a former key, see [identity.FormerKeys]. Before such
// an event is claimed or stored, its record is copied to the current key, which makes the delivery a duplicate. An unfinished
// event stays in the queue under its former key. Events without former keys cost no statement.
type formerKeyEngine struct {
	Engine

	converter Converter
	converted atomic.Pointer[bool] // whether the tables once had the legacy format; nil until an event needs to know
}

// withFormerKeys wraps the engines that had the legacy format.
func withFormerKeys(e Engine) Engine {
	if converter, ok := e.(Converter); ok {
		return &formerKeyEngine{Engine: e, converter: converter}
	}

	return e
}

func (e *formerKeyEngine) Claim(ctx context.Context, tx *Tx, events []Event) (Keys, error) {
	if err := e.copyFormerRecords(ctx, tx, events); err != nil {
		return nil, err
	}

	return e.Engine.Claim(ctx, tx, events)
}

func (e *formerKeyEngine) StoreEvents(ctx context.Context, tx *Tx, events []Event) (Keys, error) {
	if err := e.copyFormerRecords(ctx, tx, events); err != nil {
		return nil, err
	}

	return e.Engine.StoreEvents(ctx, tx, events)
}

func (e *formerKeyEngine) copyFormerRecords(ctx context.Context, tx *Tx, events []Event) error {
	for _, event := range events {
		for _, former := range identity.FormerKeys(event.Event) {
			if converted, err := e.wasConverted(ctx, tx); err != nil || !converted {
				return err
			}

			if err := e.converter.CopyRecord(ctx, tx, KeyChange{Old: former, New: event.Key}); err != nil {
				return err
			}
		}
	}

	return nil
}

// wasConverted fails while the tables still have the legacy format: a legacy process would not see a claim of the current key.
func (e *formerKeyEngine) wasConverted(ctx context.Context, tx *Tx) (bool, error) {
	if known := e.converted.Load(); known != nil {
		return *known, nil
	}

	versions, err := e.Versions(ctx, tx)
	if err != nil {
		return false, err
	}

	converted := slices.ContainsFunc(versions, isLegacyVersion)
	if converted && slices.Max(versions) <= lastLegacyVersion {
		return false, errLegacy
	}

	e.converted.Store(&converted)

	return converted, nil
}
