package heartbeat

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// history is the document with a consumer's last hour, minute by minute. Each process first collects its counts in its
// own heartbeat ([Beat].Recent), and adds them to the history when a minute has ended.
//
// Histories are stored as JSON that other versions read, so fields may only be added, also to [Point].
type history struct {
	Consumer string `json:"consumer"`
	Series   Series `json:"minutes"`
}

// sampledMinutes is the consumer name of a special history, which has a point for each minute in which the backlog was
// measured.
const sampledMinutes = ""

// Series has the minutes in which a consumer did something or had a backlog.
type Series map[Minute]Point

// Point is one minute of a consumer.
type Point struct {
	Counts

	Backlog int64 `json:"b,omitempty"`
}

// Minute counts the minutes since 1970.
type Minute int64

// Minutes is the length of a consumer's history.
const Minutes = 60

func minuteOf(t store.Time) Minute { return Minute(t.Time().Unix() / 60) }

// Start returns the beginning of the minute.
func (m Minute) Start() time.Time { return time.Unix(int64(m)*60, 0).UTC() }

// addToHistories locks the consumers' documents, and returns the rows that add the series to them.
func addToHistories(
	ctx context.Context, db *store.DB, tx *store.Tx, added map[string]Series, now Minute,
) ([]store.Note, error) {
	found, err := readLocked[history](ctx, db, tx, historyPrefix)
	if err != nil {
		return nil, err
	}

	before := make(map[string]Series)

	for _, h := range found {
		if h.value.Series != nil {
			before[h.value.Consumer] = h.value.Series
		}
	}

	var rows []store.Note
	for consumer, series := range added {
		merged := history{Consumer: consumer, Series: before[consumer].merge(series, now)}
		rows = append(rows, encode(rowName(historyPrefix, consumer), merged)...)
	}

	return rows, nil
}

// merge returns the sum of two series, limited to the last hour. Backlogs are not added up: the larger one counts.
// merge changes neither series.
func (s Series) merge(other Series, now Minute) Series {
	sum := make(Series, len(s)+1)
	maps.Copy(sum, s)

	for minute, p := range other {
		q := sum[minute]
		counts := Counts{p.Succeeded + q.Succeeded, p.Failed + q.Failed, p.Duplicates + q.Duplicates}
		sum[minute] = Point{Counts: counts, Backlog: max(p.Backlog, q.Backlog)}
	}

	maps.DeleteFunc(sum, func(minute Minute, _ Point) bool { return minute <= now-Minutes || minute > now+1 })

	return sum
}

// hasEndedMinute reports whether a series has a minute before now.
func hasEndedMinute(recent map[string]Series, now Minute) bool {
	for _, s := range recent {
		if slices.ContainsFunc(slices.Collect(maps.Keys(s)), func(m Minute) bool { return m < now }) {
			return true
		}
	}

	return false
}
