package heartbeat

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf16"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The types in this file are stored as JSON that other versions read, so fields may only be added. Times are on the
// database's clock.

// Beat is the latest heartbeat of a process.
type Beat struct {
	ID      string `json:"id"`
	Host    string `json:"host"`
	PID     int    `json:"pid"`
	Program string `json:"program"`
	Version string `json:"version"`
	Library string `json:"library"`

	Started  store.Time    `json:"started"`
	At       store.Time    `json:"at"`
	Interval time.Duration `json:"interval"`
	Stopped  bool          `json:"stopped,omitempty"`

	Consumers map[string]ConsumerState `json:"consumers,omitempty"` // by printable name
	Recent    map[string]Series        `json:"recent,omitempty"`    // counts not yet in the consumers' documents
	Failing   []FailingEvent           `json:"failing,omitempty"`

	OnDemand bool `json:"on_demand,omitempty"` // see [Tracker]
	// ListsAll reports that Consumers is complete. While some handler has had no message, Topics has the announced
	// subscriptions, see [Process.runOf].
	ListsAll bool                 `json:"lists_all,omitempty"`
	Topics   map[string]Readiness `json:"topics,omitempty"` // by printable name

	Handlers   []string       `json:"handlers,omitempty"`   // see [Tracker.HandlerNames]
	Publishing []identity.Key `json:"publishing,omitempty"` // see [Tracker]
}

// Readiness says whether a subscription can receive messages. The zero value is ready.
type Readiness struct {
	Unready   string     `json:"unready,omitempty"`    // the subscriber's error
	LastReady store.Time `json:"last_ready,omitempty"` // set only with Unready; 0 if it was never ready
}

// readinessOf returns the state of a subscription whose subscriber has answered err.
func readinessOf(err error, lastReady store.Time) Readiness {
	if err == nil {
		return Readiness{}
	}

	return Readiness{Unready: identity.Printable(identity.LastError(identity.Usable(err))), LastReady: lastReady}
}

// FailingEvent is an event whose attempts have failed in one process. inbox.FailingEvent documents its fields.
type FailingEvent struct {
	Key      identity.Key `json:"key"`
	Consumer string       `json:"consumer"`
	Source   string       `json:"source"`
	EventID  string       `json:"event_id"`

	Failures   int64         `json:"failures"`
	FailingFor time.Duration `json:"failing_for"`
	Quiet      time.Duration `json:"quiet"` // the time from the last failure to the heartbeat
	LastError  string        `json:"last_error"`
	Expected   bool          `json:"expected,omitempty"`
}

// ConsumerState is the state of a consumer in one process. inbox.ProcessConsumer documents its fields.
type ConsumerState struct {
	Counts
	Readiness

	Topic string `json:"topic,omitempty"` // the topic of the subscription whose readiness is checked

	Subscribed   bool `json:"subscribed,omitempty"`
	Unsubscribed bool `json:"unsubscribed,omitempty"`

	LastSuccess  store.Time `json:"last_success,omitempty"`
	LastFailure  store.Time `json:"last_failure,omitempty"`
	FailingSince store.Time `json:"failing_since,omitempty"` // restarts after a pause between failures
	FirstFailure store.Time `json:"first_failure,omitempty"` // the first since the last success; see streak.go

	Running        int           `json:"running,omitempty"`
	LongestAttempt time.Duration `json:"longest_attempt,omitempty"`
	LongestEventID string        `json:"longest_event_id,omitempty"`
	// LongestStored says that the longest attempt is at a stored event, and that no other attempt has kept the broker
	// waiting for longer than NormalAttempt.
	LongestStored bool `json:"longest_stored,omitempty"`

	RetriedEventID string `json:"retried_event_id,omitempty"` // the stored event that has caused all current failures

	StuckFor     time.Duration `json:"stuck_for,omitempty"`
	StuckEventID string        `json:"stuck_event_id,omitempty"`
	StuckError   string        `json:"stuck_error,omitempty"`

	isOneStoredEvent bool // one stored event has caused all failures, so FirstFailure follows LastFailure
}

// follow sets the state's times by comparing its counts with the previous heartbeat, so that handlers need not record
// times. It returns the increase of the counts.
func (s *ConsumerState) follow(previous ConsumerState, now store.Time) Counts {
	added := Counts{s.Succeeded - previous.Succeeded, s.Failed - previous.Failed, s.Duplicates - previous.Duplicates}
	s.LastSuccess = previous.LastSuccess
	s.LastFailure = previous.LastFailure
	s.FailingSince = previous.FailingSince
	s.FirstFailure = previous.FirstFailure

	if between(s.LastFailure, now) > maxRepeatPause {
		s.FailingSince = 0
	}

	if added.Failed > 0 {
		s.LastFailure = now
		s.FailingSince = cmp.Or(s.FailingSince, now)
		s.FirstFailure = cmp.Or(s.FirstFailure, now)
	}

	// Readers recognise the retries of one event by equal times, see [ConsumerState.IsRetryingOneEvent].
	if added.Failed > 0 && s.isOneStoredEvent {
		s.FirstFailure = now
	}

	if added.Succeeded > 0 {
		s.LastSuccess = now
		s.FailingSince = 0
		s.FirstFailure = 0
	}

	return added
}

// FailingFor returns for how long all attempts have failed.
func (s ConsumerState) FailingFor() time.Duration {
	return between(cmp.Or(s.FailingSince, s.LastFailure), s.LastFailure)
}

func between(from, to store.Time) time.Duration { return time.Duration(to-from) * time.Microsecond }

// Counts are the outcomes of attempts.
type Counts struct {
	Succeeded  int64 `json:"s,omitempty"`
	Failed     int64 `json:"f,omitempty"`
	Duplicates int64 `json:"d,omitempty"`
}

// Minute counts the minutes since 1970.
type Minute int64

// Minutes is the length of a consumer's history.
const Minutes = 60

func minuteOf(t store.Time) Minute { return Minute(t.Time().Unix() / 60) }

// Start returns the beginning of the minute.
func (m Minute) Start() time.Time { return time.Unix(int64(m)*60, 0).UTC() }

// Point is one minute of a consumer.
type Point struct {
	Counts

	Backlog int64 `json:"b,omitempty"`
}

// Series has the minutes in which a consumer did something or had a backlog.
type Series map[Minute]Point

// merge returns the sum of two series, limited to the last hour. It changes neither series.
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

// history is the document with a consumer's last hour.
type history struct {
	Consumer string `json:"consumer"`
	Series   Series `json:"minutes"`
}

// sampledMinutes is the consumer name of a special history, which has a point for each minute in which the backlog was
// measured.
const sampledMinutes = ""

// The names of rows. They are stored in the database, so they must not change.
const (
	rowPrefix     = "heartbeat "
	beatPrefix    = rowPrefix + "of process "
	historyPrefix = rowPrefix + "of consumer "
	entryPrefix   = rowPrefix + "roster "
	markPrefix    = rowPrefix + "mark "
	lockRow       = "heartbeats' lock"
)

func rowName(prefix, consumer string) string {
	hash := sha256.Sum256([]byte(consumer))

	return fmt.Sprintf("%s%x", prefix, hash[:8])
}

// document is a value that is stored as JSON in notes, which are named rows of the upkeep table. Each process has a
// Beat. The other three types are the consumers' documents, which all processes share.
type document interface {
	Beat | history | entry | Mark
}

// rowSize is the most text that one row can hold. The limit comes from the column's size on MySQL.
const rowSize = 2000

// encode splits a document's JSON into numbered rows. It escapes all non-ASCII characters, so that any database
// encoding can store the text.
func encode[T document](name string, value T) (rows []store.Note) {
	encoded, _ := json.Marshal(value) // strings and numbers cannot fail

	var text []byte

	for _, unit := range utf16.Encode([]rune(string(encoded))) {
		if unit > '~' {
			text = fmt.Appendf(text, `\u%04x`, unit)
		} else {
			text = append(text, byte(unit))
		}
	}

	for part := range slices.Chunk(text, rowSize) {
		rows = append(rows, store.Note{Name: fmt.Sprintf("%s #%04d", name, len(rows)), Text: string(part)})
	}

	return rows
}

// stored is a document with the names of its rows. Its value is zero if it cannot be read.
type stored[T document] struct {
	value T
	rows  []string
}

// decode returns the documents whose names have a prefix. If a document has shrunk, rows of its previous content remain
// after it. They do no harm, because the decoder stops at the end of the first JSON value.
func decode[T document](rows []store.Note, prefix string) (documents []stored[T]) {
	parts := make(map[string][]store.Note)

	for _, row := range rows {
		if name, _, ok := strings.Cut(row.Name, " #"); ok && strings.HasPrefix(name, prefix) {
			parts[name] = append(parts[name], row)
		}
	}

	for _, own := range parts {
		slices.SortFunc(own, func(a, b store.Note) int { return cmp.Compare(a.Name, b.Name) })

		var (
			d     stored[T]
			value T
			text  strings.Builder
		)

		for _, row := range own {
			d.rows = append(d.rows, row.Name)
			text.WriteString(row.Text)
		}

		if json.NewDecoder(strings.NewReader(text.String())).Decode(&value) == nil {
			d.value = value
		}

		documents = append(documents, d)
	}

	return documents
}

// lockDocuments locks the consumers' documents until the transaction ends.
func lockDocuments(ctx context.Context, db *store.DB, tx *store.Tx) error {
	if err := tx.RequireAtomic(); err != nil {
		return err
	}

	return db.Upkeep.LockNote(ctx, tx, lockRow)
}

// readLocked locks the consumers' documents, and returns the documents whose names have a prefix.
func readLocked[T document](ctx context.Context, db *store.DB, tx *store.Tx, prefix string) ([]stored[T], error) {
	if err := lockDocuments(ctx, db, tx); err != nil {
		return nil, err
	}

	rows, err := db.Upkeep.Notes(ctx, tx, prefix)

	return decode[T](rows, prefix), err
}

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

// writeRows writes rows in statements that fit into the packets of old MySQL servers.
func writeRows(ctx context.Context, db *store.DB, tx *store.Tx, rows []store.Note) error {
	const perStatement = 100

	// Several statements need a transaction, so that no reader sees half a document.
	if len(rows) > perStatement {
		if err := tx.RequireAtomic(); err != nil {
			return err
		}
	}

	for chunk := range slices.Chunk(rows, perStatement) {
		if err := db.Upkeep.WriteNotes(ctx, tx, chunk); err != nil {
			return err
		}
	}

	return nil
}
