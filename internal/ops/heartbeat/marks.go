package heartbeat

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Mark is an operator's statement that a consumer may be without a process, although it is on the roster (the stored
// list of expected consumers). inbox.ConsumerMark documents the kinds.
type Mark struct {
	Consumer string     `json:"consumer"`
	Kind     string     `json:"kind"`
	At       store.Time `json:"at"`
	By       string     `json:"by,omitempty"`
	Reason   string     `json:"reason,omitempty"`
}

// Retired is the kind of mark for a consumer that was removed or renamed. The mark ends if a process that has started
// after the mark was set runs the consumer.
const Retired = "retired"

// keepRetired is how long a retired consumer stays on the roster after its last process.
const keepRetired = 7 * 24 * time.Hour

// WriteMark replaces a consumer's mark, and sets its time from the database's clock.
func WriteMark(ctx context.Context, db *store.DB, m Mark) error {
	return db.Write(ctx, func(tx *store.Tx) (err error) {
		err = lockDocuments(ctx, db, tx)
		if err != nil {
			return err
		}

		m.At, err = db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		return writeRows(ctx, db, tx, encode(rowName(markPrefix, m.Consumer), m))
	})
}

// markOf returns the mark that applies to a consumer, or the zero value.
func (s Snapshot) markOf(e entry) Mark {
	m := s.marks[e.Consumer].value
	if m.Kind == "" || (m.Kind == Retired && e.Started > m.At) {
		return Mark{}
	}

	return m
}

// retiredRows returns the names of the rows of consumers that were retired long ago.
func (s Snapshot) retiredRows() (names []string) {
	for name, mark := range s.marks {
		e := s.entries[name]
		e.value.Consumer = name // markOf needs the name even if the consumer has no entry

		if s.markOf(e.value).Kind == Retired && between(max(mark.value.At, e.value.Steady), s.now) > keepRetired {
			names = append(names, mark.rows...)
			names = append(names, e.rows...)
		}
	}

	return names
}
