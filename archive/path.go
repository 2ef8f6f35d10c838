package archive

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// span has the times of the first and the last row of an object, to the millisecond. An object's path states its span,
// so that a search can skip the object without reading it:
//
//	2026/12/09/20261209T101500.000Z-20261209T101512.345Z-<random>.jsonl.gz
type span struct{ from, to time.Time }

const (
	suffix      = ".jsonl.gz"
	stampLayout = "20060102T150405.000Z"
)

// path returns the name of an object, in the smallest folder (day, month, year or root) that covers all of its rows.
func (s span) path(unique string) string {
	var folder string

	for _, layout := range []string{"2006/", "01/", "02/"} {
		if s.from.Format(layout) != s.to.Format(layout) {
			break
		}

		folder += s.from.Format(layout)
	}

	return folder + s.from.Format(stampLayout) + "-" + s.to.Format(stampLayout) + "-" + unique + suffix
}

// spanOfName parses the name of an object, without its folder. It returns false for other files, such as a partial file
// that a killed process left behind.
func spanOfName(name string) (span, bool) {
	name, complete := strings.CutSuffix(name, suffix)

	parts := strings.Split(name, "-")
	if !complete || len(parts) != 3 {
		return span{}, false
	}

	from, fromErr := time.Parse(stampLayout, parts[0])
	to, toErr := time.Parse(stampLayout, parts[1])

	return span{from, to}, fromErr == nil && toErr == nil
}

// spanOf returns the span of the rows, which must not be empty.
func spanOf(rows []inbox.Entry) span {
	times := make([]time.Time, len(rows))
	for i := range rows {
		times[i] = timeOf(&rows[i])
	}

	return span{slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare)}
}

// timeOf returns the time under which a row is stored. A row that is archived again must get the same time, because a
// search recognises the repetition only within the same hour, see [seen]. The time in the key is preferred, because a
// search by event then needs no other information to find the row.
func timeOf(e *inbox.Entry) time.Time {
	return clampTime(cmp.Or(e.Key.Time(), e.ReceivedAt, e.ProcessedAt, e.DeadAt))
}

// The first and the last time that a path can express.
var (
	earliest = time.Date(1, time.January, 1, 0, 0, 0, 0, time.UTC)
	latest   = time.Date(9999, time.December, 31, 23, 59, 59, int(999*time.Millisecond), time.UTC)
)

// clampTime returns the nearest time that a path can express: in UTC, cut to milliseconds, in the years 1 to 9999.
func clampTime(t time.Time) time.Time {
	t = t.UTC().Truncate(time.Millisecond)
	switch {
	case t.Before(earliest):
		return earliest
	case t.After(latest):
		return latest
	default:
		return t
	}
}
