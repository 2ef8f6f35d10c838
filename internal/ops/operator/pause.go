package operator

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// pausePrefix precedes the consumer in the name of a pause's note, which is a row of the upkeep table.
const pausePrefix = "pause "

// PauseRecord has the fields of inbox.Attribution. It is stored as JSON in the text of a pause's note. The note alone
// pauses the consumer, so a note with an empty text is a pause without a record of who paused.
type PauseRecord struct {
	At     time.Time `json:"at"`
	By     string    `json:"by,omitempty"`
	Reason string    `json:"reason,omitempty"`
}

// encode returns the record as JSON. It shortens Reason until the JSON fits into the column. By always fits, because
// escaping turns its 255 bytes into at most 1,530.
func (p PauseRecord) encode() string {
	for {
		encoded, _ := json.Marshal(p) // cannot fail before the year 10000
		if len(encoded) <= identity.MaxLastError {
			return string(encoded)
		}

		p.Reason = strings.ToValidUTF8(p.Reason[:len(p.Reason)/2], "") + "…"
	}
}

// SetPaused pauses or resumes a consumer. A pause records the decision.
func (o *Operator) SetPaused(ctx context.Context, consumer string, paused bool, d Decision) error {
	return o.db.Write(ctx, func(tx *store.Tx) error {
		if err := schema.For(o.db).CheckPolicies(ctx, tx, pausing); err != nil {
			return err
		}

		if !paused {
			return o.db.Upkeep.DeleteNotes(ctx, tx, []string{pausePrefix + consumer})
		}

		now, err := o.db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		return o.Pause(ctx, tx, consumer, PauseRecord{now.Time(), d.By, d.Reason}.encode())
	})
}

// PauseOf reports whether a consumer is paused. The record is empty if the pause has none.
func (o *Operator) PauseOf(ctx context.Context, consumer string) (record PauseRecord, isPaused bool, err error) {
	notes, err := store.Query(ctx, o.db, func(tx *store.Tx) ([]store.Note, error) {
		return o.db.Upkeep.Notes(ctx, tx, pausePrefix)
	})

	for _, n := range notes {
		if n.Name == pausePrefix+consumer {
			_ = json.Unmarshal([]byte(n.Text), &record)

			return record, true, err
		}
	}

	return record, false, err
}

// readPauses returns the records of pauses by consumer.
func (o *Operator) readPauses(ctx context.Context, tx *store.Tx) (map[string]PauseRecord, error) {
	records := make(map[string]PauseRecord)

	notes, err := o.db.Upkeep.Notes(ctx, tx, pausePrefix)
	for _, n := range notes {
		var p PauseRecord
		if json.Unmarshal([]byte(n.Text), &p) == nil {
			records[strings.TrimPrefix(n.Name, pausePrefix)] = p
		}
	}

	return records, err
}
