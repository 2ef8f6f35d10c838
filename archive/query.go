package archive

import (
	"time"

	"github.com/watermill-inbox/inbox"
)

// Query selects the rows that match all of its non-zero fields. The zero Query selects all rows.
//
// To find one event, set Consumer, Source and ID, or Keys with the result of [inbox.KeyOf]. Both forms match arbitrary
// bytes exactly. If the id is a UUIDv7 or a ULID, or the key contains a time, only objects of that time are read.
// Otherwise set From and To, or the whole archive is read.
//
// The archive has only expired events, and also those that were dead or given up: see State and Resolution in
// [inbox.Entry].
type Query struct {
	// Keys selects the rows with any of these keys, in one pass.
	Keys []inbox.Key
	// Consumer, Source and ID select rows by these values; an empty field matches every row. Rows of processed events
	// hold printable forms of up to 255 bytes (see [inbox.Entry]), so if several of an event's values are longer or
	// unprintable, set all of these values. Use Keys to find an event with an empty source.
	Consumer, Source, ID string
	// From and To limit the time of the rows; To is exclusive, and the zero time is no limit. A row's time is the
	// event's own time if the key contains it (UUIDv7, ULID, inbox.WithEventTime), otherwise when the event was
	// received. To search by another time, use a wider range and filter the results.
	From, To time.Time
}
