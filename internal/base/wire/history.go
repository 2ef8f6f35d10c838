package wire

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Record is an entry in the history of a stored message. inbox.HistoryRecord documents its fields.
//
// Records follow the encoded message, each as length-prefixed JSON. So the history is copied and deleted with its
// message, a record can be appended without reading the message, and a reader of the message alone ignores it.
type Record struct {
	At       time.Time     `json:"at"`
	Kind     Kind          `json:"kind"`
	Attempt  int           `json:"attempt,omitempty"`
	Duration time.Duration `json:"duration,omitempty"`
	Error    string        `json:"error,omitempty"`
	Stack    string        `json:"stack,omitempty"`
}

// Kind tells what a [Record] is about.
type Kind string

// The kinds of records. The texts are stored data.
const (
	Failed       Kind = "failed"
	Postponed    Kind = "postponed"
	LeaseExpired Kind = "lease expired"
	Refused      Kind = "refused"
	Dead         Kind = "dead"
	Requeued     Kind = "requeued"
	Edited       Kind = "edited"
)

// NewRecord returns a record with the current time.
func NewRecord(kind Kind) Record { return Record{At: time.Now().UTC(), Kind: kind} }

// AppendRecords appends the encoding of records.
func AppendRecords(b []byte, records ...Record) []byte {
	for _, r := range records {
		encoded, _ := json.Marshal(r) // cannot fail before the year 10000
		b = identity.AppendPrefixed(b, encoded)
	}

	return b
}

// records reads the rest of the input. It leaves out damaged records, which must not keep the message from being
// handled.
func (d *decoder) records() (records []Record) {
	for len(d.rest) > 0 {
		encoded := d.take(d.number())

		var r Record
		if err := json.Unmarshal(encoded, &r); err == nil {
			records = append(records, r)
		}
	}

	return records
}

// MaxRecords is the length to which [Trim] cuts a history.
const MaxRecords = 30

// Trim shortens a history to [MaxRecords], in place. It keeps the first record and the newest MaxRecords/2 records.
// Among the records between them, it drops the oldest failure or postponement, and if there is none, the oldest record
// of any kind.
func Trim(history []Record) []Record {
	for len(history) > MaxRecords {
		older := history[1 : len(history)-MaxRecords/2]
		firstOrdinary := slices.IndexFunc(older, func(r Record) bool { return r.Kind == Failed || r.Kind == Postponed })
		i := 1 + max(0, firstOrdinary) // older begins at history[1], and firstOrdinary is -1 if there is none
		history = slices.Delete(history, i, i+1)
	}

	return history
}
