package operator

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Entry is an event on record. inbox.Entry documents its fields.
type Entry struct {
	wire.Stored
	Key         identity.Key
	State       string
	ReceivedAt  time.Time
	ProcessedAt time.Time
	DueAt       time.Time // set only if the message is not leased
	DeadAt      time.Time
	Attempts    int
	Rejected    bool // the dead letter still had attempts left
	LastError   string
	Blocking    bool // a dead letter that blocks its ordering key
	IsStored    bool // the database has its message, even if the entry lacks it

	Resolution, Erasure *wire.Resolution

	OrderingKey string
	Behind      int64

	UnpublishedSince time.Time
	outputsStamp     int64 // identifies the commit that wrote the unpublished outputs, see store.OutputsID

	position store.Position // where a listing or a search has found the event
}

// ScanEntry reads an entry from the columns key, consumer, source, event id, event type, whether it is leased, whether
// it was attempted, received, processed, due, dead, attempts, whether it was rejected, last error, whether it is
// blocking, whether it is stored, and message.
func ScanEntry(rows *sql.Rows, e *Entry) error {
	var (
		leased, attempted   bool
		received, due, dead store.Time
		processed           sql.Null[store.Time] // the time 0 also counts as processed
		data                []byte
	)

	err := rows.Scan(&e.Key, &e.Event.Consumer, &e.Event.Source, &e.Event.ID, &e.Event.Type, &leased, &attempted,
		&received, &processed, &due, &dead, &e.Attempts, &e.Rejected, &e.LastError, &e.Blocking, &e.IsStored, &data)
	e.ReceivedAt = received.Time()
	e.ProcessedAt = processed.V.Time()
	e.DueAt = due.Time()
	e.DeadAt = dead.Time()
	e.State = e.deriveState(leased, attempted, processed.Valid)

	if err != nil || data == nil {
		return err
	}

	stored, err := wire.DecodeStored(data)
	if err == nil {
		e.Stored = stored
	} else {
		e.noteUnreadable(err)
	}

	return nil
}

// deriveState returns the entry's state. The database decides leased and attempted, because they depend on its clock.
func (e *Entry) deriveState(leased, attempted, processed bool) string {
	switch {
	case !e.DeadAt.IsZero():
		return stateDead
	case leased:
		return stateLeased
	case attempted, processed && e.IsStored: // a processed event stays stored until its outputs are published
		return stateWaiting
	case processed:
		return stateProcessed
	default:
		return stateReceived
	}
}

// noteUnreadable adds a message's decoding error to LastError. Returning the error would hide the other entries.
func (e *Entry) noteUnreadable(err error) {
	e.LastError = errors.Join(errors.New(e.LastError), err).Error()
}

// KeysOf returns the keys of positions, in the same order.
func KeysOf(positions []store.Position) []identity.Key {
	keys := make([]identity.Key, len(positions))
	for i, p := range positions {
		keys[i] = p.Key
	}

	return keys
}

// Find returns the events with the given keys, in the same order, and skips keys that are not on record. If brief, it
// leaves out the messages.
func (o *Operator) Find(ctx context.Context, keys []identity.Key, brief bool) (entries []Entry, err error) {
	return o.find(ctx, keys, func(tx *store.Tx) ([]Entry, error) { return o.entriesOf(ctx, tx, keys, !brief) })
}

// FindID returns the events with an id, of any consumer and source, the oldest first. If brief, it leaves out their
// messages. A UUID also matches in lower or upper case. If a consumer and source have an exact match, their other
// spellings are left out.
func (o *Operator) FindID(ctx context.Context, id string, brief bool) (entries []Entry, err error) {
	lowest, highest := identity.KeyRange(id)

	entries, err = store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		keys, err := o.Search(ctx, tx, producer.Spellings(identity.Printable(id)), lowest, highest)
		if err != nil {
			return nil, err
		}

		return o.entriesOf(ctx, tx, keys, !brief)
	})

	exact := make(map[[2]string]bool)

	for _, e := range entries {
		if e.Event.ID == id {
			exact[[2]string{e.Event.Consumer, e.Event.Source}] = true
		}
	}

	entries = slices.DeleteFunc(entries, func(e Entry) bool {
		return e.Event.ID != id && exact[[2]string{e.Event.Consumer, e.Event.Source}]
	})
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.ReceivedAt.Compare(b.ReceivedAt) })

	return entries, err
}

// KeysOfEntries returns the keys of entries, in the same order.
func KeysOfEntries(entries []Entry) []identity.Key {
	keys := make([]identity.Key, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}

	return keys
}

func (o *Operator) entriesOf(ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool) ([]Entry, error) {
	entries, err := o.plainEntriesOf(ctx, tx, keys, messages)
	if err != nil {
		return nil, err
	}

	if err := o.AddResolutions(ctx, tx, entries); err != nil {
		return nil, err
	}

	return entries, o.addUnpublished(ctx, tx, entries)
}

// plainEntriesOf returns entries in the order of keys, without their resolutions and unpublished outputs.
func (o *Operator) plainEntriesOf(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) ([]Entry, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	distinct := slices.Compact(slices.SortedFunc(slices.Values(keys), identity.Key.Compare))

	entries, err := o.Entries(ctx, tx, distinct, messages)
	sortLike(keys, entries)

	return entries, err
}

// sortLike sorts entries by the place of their key in keys.
func sortLike(keys []identity.Key, entries []Entry) {
	place := make(map[identity.Key]int, len(keys))
	for i, key := range keys {
		place[key] = i
	}

	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Compare(place[a.Key], place[b.Key]) })
}

// ConsumerStats has the fields of inbox.ConsumerStats, which documents them.
type ConsumerStats struct {
	Consumer                        string
	Received, Leased, Waiting, Dead int64
	OldestUnprocessed               time.Duration
	AtLeast                         bool
	BlockedKeys                     int64
}

// ScanConsumer reads the columns consumer, received, leased, waiting, dead, age of the oldest in milliseconds, and
// whether there are more.
func ScanConsumer(rows *sql.Rows, c *ConsumerStats) error {
	var oldest int64

	err := rows.Scan(&c.Consumer, &c.Received, &c.Leased, &c.Waiting, &c.Dead, &oldest, &c.AtLeast)
	c.OldestUnprocessed = time.Duration(oldest) * time.Millisecond

	return err
}

// For each kind of message, the queues share the limit maxCounted, but each gets at least maxCountedOfQueue. Counting
// four times as many takes 35 ms on one core from around 2020.
const (
	maxCounted        = 25_000
	maxCountedOfQueue = 1_000
)

// Report is the state of an inbox.
type Report struct {
	Consumers []ConsumerStats
	Duties    []store.Duty
	Size      Size
	Paused    []string // the names of the paused consumers
	Pauses    map[string]PauseRecord
}

// Size is the size of the tables on disk.
type Size struct {
	Partitions int          // the number of the ledger's partitions
	OldestEnds identity.Key // the end of the oldest partition's period; zero without partitions
	Bytes      int64        // indexes included
}

// Report counts messages, and describes the upkeep and the size of the tables.
func (o *Operator) Report(ctx context.Context) (r Report, err error) {
	if !o.db.HasShards() {
		return o.reportShard(ctx)
	}

	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		part, err := For(shard).reportShard(ctx)
		r.add(part)

		return err
	})

	return r, err
}

// add adds the report of a shard. Only the home shard, which has the upkeep's rows, reports duties and pauses.
func (r *Report) add(part Report) {
	r.Duties = append(r.Duties, part.Duties...)
	r.Paused = append(r.Paused, part.Paused...)
	r.Size.Bytes += part.Size.Bytes

	if len(part.Pauses) > 0 {
		r.Pauses = part.Pauses
	}

	for _, c := range part.Consumers {
		i, found := slices.BinarySearchFunc(r.Consumers, c, func(a, b ConsumerStats) int {
			return cmp.Compare(a.Consumer, b.Consumer)
		})
		if !found {
			r.Consumers = slices.Insert(r.Consumers, i, ConsumerStats{Consumer: c.Consumer})
		}

		sum := &r.Consumers[i]
		sum.Received += c.Received
		sum.Leased += c.Leased
		sum.Waiting += c.Waiting
		sum.Dead += c.Dead
		sum.BlockedKeys += c.BlockedKeys
		sum.OldestUnprocessed = max(sum.OldestUnprocessed, c.OldestUnprocessed)
		sum.AtLeast = sum.AtLeast || c.AtLeast
	}
}

func (o *Operator) reportShard(ctx context.Context) (Report, error) {
	return store.Query(ctx, o.db, func(tx *store.Tx) (r Report, err error) {
		r.Consumers, err = o.Stats(ctx, tx, maxCounted, maxCountedOfQueue)
		if err != nil {
			return r, err
		}

		err = o.countBlockedKeys(ctx, tx, r.Consumers)
		if err != nil {
			return r, err
		}

		r.Duties, err = o.db.Upkeep.Duties(ctx, tx)
		if err != nil {
			return r, err
		}

		r.Paused, err = o.Paused(ctx, tx)
		if err != nil {
			return r, err
		}

		if len(r.Paused) > 0 {
			r.Pauses, err = o.readPauses(ctx, tx)
			if err != nil {
				return r, err
			}
		}

		r.Size, err = o.Size(ctx, tx)

		return r, err
	})
}

// maxCountedBlocked limits the blocked keys that a report counts.
const maxCountedBlocked = 1_000

func (o *Operator) countBlockedKeys(ctx context.Context, tx *store.Tx, consumers []ConsumerStats) error {
	if !slices.ContainsFunc(consumers, func(c ConsumerStats) bool { return c.Dead > 0 || c.AtLeast }) {
		return nil
	}

	page, err := o.Page(ctx, tx, BlockingDeadLetters, store.Position{}, maxCountedBlocked)
	if err != nil {
		return err
	}

	blocking, err := o.entriesOf(ctx, tx, KeysOf(page), false)

	counts := make(map[string]int64)
	for _, e := range blocking {
		counts[e.Event.Consumer]++
	}

	for i, c := range consumers {
		consumers[i].BlockedKeys = counts[c.Consumer]
		consumers[i].AtLeast = c.AtLeast || (c.Dead > 0 && len(page) == maxCountedBlocked)
	}

	return err
}

// Details returns the encoded outputs of an event, and the results of its steps.
func (o *Operator) Details(ctx context.Context, key identity.Key) (outputs []byte, steps []store.Step, err error) {
	steps, err = store.Gather(ctx, o.db, func(tx *store.Tx) ([]store.Step, error) {
		r, err := o.db.Ledger.Record(ctx, tx, key, true)
		if err != nil {
			return nil, err
		}

		if r.Known {
			outputs = r.Outputs
		}

		return o.db.Ledger.Steps(ctx, tx, key)
	})

	return outputs, steps, err
}

// Listing is a list of events.
type Listing uint8

// The listings.
const (
	All                 Listing = iota // by key, and so by time if the ids contain a time
	Unprocessed                        // without dead letters, the oldest first
	Unpublished                        // processed, with a stored message for unpublished outputs; by key
	DeadLetters                        // the oldest first
	NewestDeadLetters                  // the newest first
	BlockingDeadLetters                // by ordering key, which this listing puts in Position.Seq
	WaitingOutputs                     // with outputs to publish, the oldest first; not for [Statements.Page]
)

// Backlog returns the number of unfinished messages of each consumer, without dead letters, and within the limits of a
// [Report].
func (o *Operator) Backlog(ctx context.Context) (map[string]int64, error) {
	counted, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]ConsumerStats, error) {
		return o.Stats(ctx, tx, maxCounted, maxCountedOfQueue)
	})

	backlog := make(map[string]int64)
	for _, c := range counted {
		backlog[c.Consumer] += c.Received + c.Leased + c.Waiting
	}

	return backlog, err
}
