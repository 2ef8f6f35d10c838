package store

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// The legacy format is an earlier layout of the tables, which Inbox.Migrate converts. This file recognises that format
// by its migration versions, and makes claims find the records that a converted database has under legacy keys.
// Those keys come from the legacy format or its conversion.

// LastLegacyVersion is the last migration version that the legacy format of the tables recorded. The current format has
// version 1 and continues at 7, so the versions 2 to 6 occur only in tables that had the legacy format.
const LastLegacyVersion = 6

// IsLegacyVersion reports whether only the legacy format has recorded a version.
func IsLegacyVersion(version int) bool { return version > 1 && version <= LastLegacyVersion }

// ErrLegacy means that the tables have not been converted yet.
const ErrLegacy = SchemaError("inbox tables have the legacy format: stop the processes of that version, " +
	"then call ib.Migrate or run inbox migrate (see " + advice.ManualURL + "upgrading.md)")

// LegacyRecords is implemented by the engines that had the legacy format.
type LegacyRecords interface {
	// Versions returns the versions in the migrations table.
	Versions(ctx context.Context, tx *Tx) ([]int, error)
	// CopyRecord records the new key as processed, with the outputs of the old key, if only the old key is on record.
	CopyRecord(ctx context.Context, tx *Tx, change KeyChange) error
}

// KeyChange has two keys of one event.
type KeyChange struct{ Old, New identity.Key }

// legacyKeyEngine recognises events that a converted database holds under a legacy key, see [identity.LegacyKeys].
// Before such an event is claimed or stored, its record is copied to the current key, which makes the delivery a
// duplicate. An unfinished event stays in the queue under its legacy key. Events without legacy keys cost no statement.
type legacyKeyEngine struct {
	Engine

	records   LegacyRecords
	converted atomic.Pointer[bool] // whether the tables once had the legacy format; nil until an event needs to know
}

// withLegacyKeys wraps the engines that had the legacy format.
func withLegacyKeys(e Engine) Engine {
	if records, ok := e.(LegacyRecords); ok {
		return &legacyKeyEngine{Engine: e, records: records}
	}

	return e
}

func (e *legacyKeyEngine) Claim(ctx context.Context, tx *Tx, event Event) (bool, error) {
	if err := e.copyLegacyRecords(ctx, tx, []Event{event}); err != nil {
		return false, err
	}

	return e.Engine.Claim(ctx, tx, event)
}

func (e *legacyKeyEngine) ClaimBatch(ctx context.Context, tx *Tx, events []Event) (Keys, error) {
	if err := e.copyLegacyRecords(ctx, tx, events); err != nil {
		return nil, err
	}

	return e.Engine.ClaimBatch(ctx, tx, events)
}

func (e *legacyKeyEngine) StoreEvents(ctx context.Context, tx *Tx, events []Event) (Keys, error) {
	if err := e.copyLegacyRecords(ctx, tx, events); err != nil {
		return nil, err
	}

	return e.Engine.StoreEvents(ctx, tx, events)
}

func (e *legacyKeyEngine) copyLegacyRecords(ctx context.Context, tx *Tx, events []Event) error {
	for _, event := range events {
		for _, legacy := range identity.LegacyKeys(event.Event) {
			if converted, err := e.wasConverted(ctx, tx); err != nil || !converted {
				return err
			}

			if err := e.records.CopyRecord(ctx, tx, KeyChange{Old: legacy, New: event.Key}); err != nil {
				return err
			}
		}
	}

	return nil
}

// wasConverted reports whether the tables once had the legacy format. It fails while they still have it, because
// unconverted tables identify the event only by its legacy key.
func (e *legacyKeyEngine) wasConverted(ctx context.Context, tx *Tx) (bool, error) {
	if known := e.converted.Load(); known != nil {
		return *known, nil
	}

	versions, err := e.records.Versions(ctx, tx)
	if err != nil {
		return false, err
	}

	converted := slices.ContainsFunc(versions, IsLegacyVersion)
	if converted && slices.Max(versions) <= LastLegacyVersion {
		return false, ErrLegacy
	}

	e.converted.Store(&converted)

	return converted, nil
}
