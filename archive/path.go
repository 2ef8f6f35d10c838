package archive

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// span has the times of the first and the last row of an object, to the millisecond.
type span struct{ from, to time.Time }

const (
	suffix      = ".jsonl.gz"
	stampLayout = "20060102T150405.000Z"
)

// The first and the last time that a path can express.
var (
	earliest = time.Date(1, time.January, 1, 0, 0, 0, 0, time.UTC)
	latest   = time.Date(9999, time.December, 31, 23, 59, 59, int(999*time.Millisecond), time.UTC)
)

// timeOf returns the time under which a row is stored. A row that is archived again must get the same time, because a
// search recognises the repetition only within the same hour, see [seen]. The time in the key is preferred, because a
// search by event then needs no other information to find the row.
func timeOf(e *inbox.Entry) time.Time {
	return clampTime(cmp.Or(e.Key.Time(), e.ReceivedAt, e.ProcessedAt, e.DeadAt))
}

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

// spanOf returns the span of the rows, which must not be empty.
func spanOf(rows []inbox.Entry) span {
	times := make([]time.Time, len(rows))
	for i := range rows {
		times[i] = timeOf(&rows[i])
	}

	return span{slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare)}
}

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

// folder is a folder of the archive: the root, a year, a month or a day.
type folder struct {
	key         string // ends in a slash, or is "" for the root of the bucket
	depth       int    // 0 for the root, 1 for a year, 2 for a month, and dayDepth for a day
	from, until time.Time
}

const dayDepth = 3

func rootFolder(prefix string) folder {
	return folder{key: prefix, from: earliest, until: latest.Add(time.Millisecond)}
}

// sub returns the subfolder of f that has this key. It returns false if the name is not a year, month or day of the
// archive.
func (f folder) sub(key string) (folder, bool) {
	if f.depth == dayDepth {
		return folder{}, false
	}

	layouts := []string{"", "2006/", "2006/01/", "2006/01/02/"} // by depth

	from, err := time.Parse(layouts[f.depth+1], f.from.Format(layouts[f.depth])+strings.TrimPrefix(key, f.key))
	if err != nil {
		return folder{}, false
	}

	ends := []time.Time{from.AddDate(1, 0, 0), from.AddDate(0, 1, 0), from.AddDate(0, 0, 1)} // by depth
	until := ends[f.depth]

	return folder{key: key, depth: f.depth + 1, from: from, until: until}, true
}
