package inbox

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// State is the processing state of an event.
type State string

// These are the states of an event. An event that only the middleware handles has no state until its commit.
const (
	StateReceived  State = "received"  // stored, not attempted yet
	StateLeased    State = "leased"    // being handled by a worker
	StateWaiting   State = "waiting"   // waiting for its next attempt
	StateDead      State = "dead"      // out of attempts, see WithMaxAttempts
	StateProcessed State = "processed" // done, or discarded

	StateUnprocessed State = "unprocessed" // only in a [Filter]: received, leased or waiting
)

// Entry describes a recorded event.
type Entry struct {
	Key Key
	// Event is the event as it was received if its message is stored. Otherwise its strings are the printable forms in
	// the table, of up to 255 bytes.
	Event Event
	State State
	// Topic is where the message came from, or "" if no message is stored.
	Topic string
	// ReceivedAt is when the event was stored or, by the middleware, processed. ProcessedAt is zero until it is
	// processed.
	ReceivedAt, ProcessedAt time.Time
	Attempts                int
	// Rejected reports that the event became a dead letter with attempts remaining: its handler called [Reject], or it
	// could not be handled at all, for example without an event id.
	Rejected bool
	// LastError is the last error that the middleware, [InTx] or [RecordErrors] saw, printable and up to 2,000 bytes
	// long. Other errors that a handler returns are only known to the router.
	LastError string
	// NextAttemptAt is zero unless the event is waiting for an attempt. DeadAt is zero unless the event is a dead letter.
	NextAttemptAt, DeadAt time.Time
	// Message has the UUID, metadata and payload as they were received. It is nil if no message is stored.
	Message *message.Message
	// Steps are the names of the steps whose results [Once] keeps. Only [Inbox.Entries] with [Filter].Keys fills them in.
	Steps []string
	// Outputs are the messages that the handler returned, which are kept to publish them again on redelivery. Only
	// [Inbox.Entries] with [Filter].Keys fills them in.
	Outputs []*message.Message
	// History has the failures and operator actions of a stored message, oldest first, and is deleted with the message. Of
	// more than 30 records, the first and the latest are kept. It needs [Filter].Keys, without Brief.
	History []HistoryRecord
	// Blocking reports that a dead letter blocks its ordering key, see [WithStrictOrder].
	Blocking bool
	// Revision identifies the current state of a dead letter, for [Inbox.RequeueEdited]. Original is the message as it was
	// before the first edit, or nil, and is kept as long as the event's record. Both need [Filter].Keys, without Brief.
	Revision string
	Original *message.Message
}

// Filter selects recorded events. Zero fields match everything.
type Filter struct {
	State    State
	Consumer string
	EventID  string
	Keys     []Key // see [KeyOf]
	// OlderThan is the minimum time since the event was received or, for a dead letter, since it became a dead letter.
	OlderThan time.Duration
	// Limit is the maximum number of events. Zero means no limit.
	Limit int
	// Newest lists the newest dead letters first. It requires StateDead.
	Newest bool
	// Brief omits messages and topics, which make up most of the data. The strings of an Event are then the printable
	// forms in the table.
	Brief bool
	// Blocking selects the dead letters that block their ordering key, in no particular order. It requires StateDead, and
	// excludes Newest.
	Blocking bool
}

func (f Filter) check() error {
	switch {
	case f.Limit < 0:
		return fmt.Errorf("Filter.Limit %d must not be negative", f.Limit)
	case f.OlderThan < 0:
		return fmt.Errorf("Filter.OlderThan %s must not be negative", f.OlderThan)
	case f.Blocking && (f.State != StateDead || f.Newest):
		return fmt.Errorf("Filter.Blocking needs Filter.State %q, without Filter.Newest", StateDead)
	case f.Newest && f.State != StateDead:
		return fmt.Errorf("Filter.Newest needs Filter.State %q", StateDead)
	}

	switch f.State {
	case "", StateReceived, StateLeased, StateWaiting, StateDead, StateProcessed, StateUnprocessed:
		return nil
	default:
		return fmt.Errorf("Filter.State %q is unknown", f.State)
	}
}

func (f Filter) matches(e operator.Entry) bool {
	since := e.ReceivedAt
	if !e.DeadAt.IsZero() {
		since = e.DeadAt
	}

	state := State(e.State)

	return (f.State == "" || f.State == state || f.State == StateUnprocessed && state != StateDead && state != StateProcessed) &&
		(!f.Blocking || e.Blocking) &&
		(f.Consumer == "" || identity.Printable(e.Event.Consumer) == identity.Printable(f.Consumer)) &&
		(f.EventID == "" || identity.Printable(e.Event.ID) == identity.Printable(f.EventID)) &&
		(f.OlderThan == 0 || time.Since(since) > f.OlderThan)
}

// Entries iterates over recorded events, oldest first. Dead letters are ordered by DeadAt. Unprocessed events are
// ordered by ReceivedAt, and followed by events with unpublished outputs. Other listings are ordered by the time in the
// event's key.
//
// Entries reads pages of 20 events, or 1,000 with [Filter].Brief, so the result need not fit in memory and is not a
// consistent snapshot. An error ends the iteration.
//
// Keys, unprocessed states, dead letters, and ids with a time (UUIDv7 and ULID) are found by an index; anything else reads
// the whole table. Ids and consumers are compared in their printable form, cut to 255 bytes.
func (ib *Inbox) Entries(ctx context.Context, f Filter) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		found := 0
		each := func(e operator.Entry) bool {
			if !f.matches(e) {
				return true
			}

			found++

			entry, err := ib.detailedEntry(ctx, e, f)

			return yield(entry, err) && err == nil && found != f.Limit
		}

		err := f.check()
		if err == nil {
			err = ib.list(ctx, f, each)
		}

		if err != nil {
			yield(Entry{}, fmt.Errorf("inbox: listing events: %w", err))
		}
	}
}

// list calls each for all events that may match.
func (ib *Inbox) list(ctx context.Context, f Filter, each func(operator.Entry) bool) error {
	var (
		entries []operator.Entry
		err     error
	)

	switch {
	case f.Keys != nil:
		entries, err = operator.For(ib.db).Find(ctx, identityKeys(f.Keys), f.Brief)
	case f.EventID != "":
		entries, err = operator.For(ib.db).FindID(ctx, f.EventID, f.Brief)
	case f.Blocking:
		return operator.For(ib.db).Each(ctx, operator.BlockingDeadLetters, store.Position{}, f.Brief, each)
	case f.Newest:
		from := store.Position{At: store.Time(time.Now().Add(-f.OlderThan).UnixMicro()), Seq: math.MaxInt64}
		if f.OlderThan == 0 {
			from.At = store.Never
		}

		return operator.For(ib.db).Each(ctx, operator.NewestDeadLetters, from, f.Brief, each)
	case f.State == StateDead:
		return operator.For(ib.db).Each(ctx, operator.DeadLetters, store.Position{}, f.Brief, each)
	case f.State == StateReceived, f.State == StateLeased, f.State == StateWaiting, f.State == StateUnprocessed:
		more := true

		err = operator.For(ib.db).Each(ctx, operator.Unprocessed, store.Position{}, f.Brief, func(e operator.Entry) bool {
			more = each(e)

			return more && (f.OlderThan == 0 || time.Since(e.ReceivedAt) > f.OlderThan) // those that follow are younger
		})
		if err == nil && more {
			err = operator.For(ib.db).Each(ctx, operator.Unpublished, store.Position{}, f.Brief, each)
		}

		return err
	default:
		return operator.For(ib.db).Each(ctx, operator.All, store.Position{}, f.Brief, each)
	}

	if err != nil {
		return err
	}

	for _, e := range entries {
		if !each(e) {
			break
		}
	}

	return nil
}

// Requeue makes dead letters and waiting events due immediately, and resets the attempts of the dead letters. It
// returns the number of events affected. The events are dispatched by any [Inbox.Subscriber] of their consumer and
// topic: at once in this process, and within a second in others. A requeued dead letter goes first within its ordering
// key.
func (ib *Inbox) Requeue(ctx context.Context, keys ...Key) (int64, error) {
	n, err := operator.For(ib.db).RequeueAll(ctx, identityKeys(keys))
	if err != nil {
		return 0, fmt.Errorf("inbox: requeueing: %w", err)
	}

	ib.workers.Wake()

	return n, nil
}

// Discard deletes the messages of dead letters, and returns how many of the keys were dead letters. The events remain
// recorded as processed, so a redelivery is a duplicate.
func (ib *Inbox) Discard(ctx context.Context, keys ...Key) (int64, error) {
	n, err := operator.For(ib.db).DiscardAll(ctx, identityKeys(keys))
	if err != nil {
		return 0, fmt.Errorf("inbox: discarding: %w", err)
	}

	ib.workers.Wake()

	return n, nil
}

// Pause stops dispatching a consumer's messages until [Inbox.Resume], for example while a service that its handler
// calls is down. It takes effect in all processes within seconds, and survives restarts. Running handlers finish. New
// messages are still stored and acked; with [WithStoreOnFailure], they lose their order. Pause has no effect on
// handlers that use [Inbox.Middleware] without an [Inbox.Subscriber].
//
// The consumer need not exist yet. Pause is idempotent.
func (ib *Inbox) Pause(ctx context.Context, consumer string) error {
	return ib.pause(ctx, consumer, true)
}

// Resume undoes [Inbox.Pause]. Messages that were stored during the pause are dispatched, oldest first.
func (ib *Inbox) Resume(ctx context.Context, consumer string) error {
	return ib.pause(ctx, consumer, false)
}

func (ib *Inbox) pause(ctx context.Context, consumer string, paused bool) error {
	if consumer == "" || identity.Printable(consumer) != consumer { // there is no such subscriber
		return fmt.Errorf("inbox: %w: %q is not a valid consumer name", ErrNoConsumer, identity.Printable(consumer))
	}

	if err := ib.db.Write(ctx, func(tx *store.Tx) error { return operator.For(ib.db).Pause(ctx, tx, consumer, paused) }); err != nil {
		return fmt.Errorf("inbox: pausing or resuming consumer %q: %w", consumer, err)
	}

	return nil
}

// Forget deletes the record of an event, with its stored outputs, its stored message and its [Once] results, so that
// the next delivery calls the handler again. It returns whether there was a record. A worker that is handling the
// stored message loses its lease. An event that the middleware is currently handling has no record yet, and is not
// affected.
//
// Consumer, Source and ID must be the same as for the handler, see [EventFromContext], and so must Time if it came from
// [WithEventTime].
func (ib *Inbox) Forget(ctx context.Context, ev Event) (bool, error) {
	switch {
	case ev.ID == "":
		return false, fmt.Errorf("inbox: %w: forgetting %s", ErrNoEventID, ev)
	case ev.Consumer == "":
		return false, fmt.Errorf("inbox: %w: forgetting %s", ErrNoConsumer, ev)
	}

	known := false

	for _, key := range append(identity.FormerKeys(identity.Event(ev)), identity.Key(KeyOf(ev))) {
		found, err := operator.For(ib.db).ForgetEvent(ctx, key)
		if err != nil {
			return false, fmt.Errorf("inbox: forgetting event %s: %w", ev, err)
		}

		known = known || found
	}

	return known, nil
}

// ConsumerStats counts a consumer's unfinished messages by [State], and its dead letters. A stored message is
// unfinished until its event is processed and the handler's outputs are published.
type ConsumerStats struct {
	Consumer                        string
	Received, Leased, Waiting, Dead int64
	// OldestUnprocessed is how long ago the oldest message was stored, excluding dead letters and delayed messages. If
	// AtLeast is set, messages that are being attempted, or that wait for their turn with an ordering key, may be older.
	OldestUnprocessed time.Duration
	// AtLeast reports that counting stopped at a limit, so all numbers are lower bounds. The limit is 25,000 messages per
	// category, divided among the topics of all consumers, but at least 1,000 per topic. On PostgreSQL, the four
	// categories are due messages, messages that are leased or in backoff, messages that wait for their ordering key, and
	// dead letters. MySQL combines the last two categories. SQLite has no limit.
	AtLeast bool
	// BlockedKeys is the number of ordering keys that a dead letter blocks, see [WithStrictOrder]. Up to 1,000 are counted for
	// all consumers together.
	BlockedKeys int64
}

// Stats is the state of an inbox.
type Stats struct {
	// Consumers lists the consumers with unfinished messages or dead letters, ordered by name.
	Consumers []ConsumerStats
	// Upkeep holds the status of each maintenance task of [Inbox.Run] across all processes, ordered by name. A task
	// appears after its first run.
	Upkeep []UpkeepStats
	// Paused lists the consumers that [Inbox.Pause] has paused, ordered by name.
	Paused []string
	// Retention is the value of [WithRetention], or 0 if events are kept forever.
	Retention time.Duration
	// Partitions is the number of partitions of the ledger, 0 without [WithPartitioning]. OldestPartition is the end of
	// the oldest partition's period.
	Partitions      int
	OldestPartition time.Time
	// Bytes is the size of the tables on disk, with their indexes. On MySQL it is an estimate, and on
	// SQLite the size of the database file.
	Bytes int64
	// Outage reports that this process holds its messages, because it cannot write to the database.
	Outage bool
	// RecordedRetention is the longest retention of the processes that handle events and call [Inbox.Run], or 0 if none has
	// recorded a retention. It is for tools, which do not have the options of the services.
	RecordedRetention time.Duration
}

// UpkeepStats is the status of a duty, which is a maintenance task of [Inbox.Run]. The duties are "purge" with
// [WithRetention], "dead letters" with [WithDeadLetterRetention], "partitions" with [WithPartitioning], "shard keys"
// with [WithShardKey], and always "stale". A duty is healthy if its last success is later than its last failure, and no older
// than a few minutes, or a tenth of the retention for "purge".
type UpkeepStats struct {
	Duty                     string
	LastSuccess, LastFailure time.Time // on the database's clock; zero: never
	LastError                string    // of the last failure, printable, up to 2,000 bytes
}

// Stats counts unfinished messages and reports on upkeep and tables. Its cost is bounded, see [ConsumerStats], so it
// can be called every few seconds. On SQLite, however, it reads all unfinished messages.
func (ib *Inbox) Stats(ctx context.Context) (Stats, error) {
	r, err := operator.For(ib.db).Report(ctx)
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: counting: %w", err)
	}

	stats := Stats{Paused: r.Paused, Retention: ib.retention, Partitions: r.Size.Partitions, Bytes: r.Size.Bytes, Outage: ib.db.Outages.IsUnavailable()}
	if r.Size.OldestEnds != (identity.Key{}) {
		stats.OldestPartition = r.Size.OldestEnds.Time()
	}

	if stats.RecordedRetention, err = ib.registry.LongestRetention(ctx); err != nil {
		return Stats{}, fmt.Errorf("inbox: reading the recorded retention: %w", err)
	}

	for _, c := range r.Consumers {
		stats.Consumers = append(stats.Consumers, ConsumerStats(c))
	}

	for _, p := range r.Duties {
		stats.Upkeep = append(stats.Upkeep, UpkeepStats{p.Name, p.Succeeded.Time(), p.Failed.Time(), p.Err})
	}

	return stats, nil
}

// Rate is a consumer's recent throughput.
type Rate struct {
	Consumer string
	// Minutes has the number of events in each of the last 60 minutes, the oldest first. An event is counted at its own
	// time if it has one (from a UUIDv7, a ULID or [WithEventTime]), and otherwise at the time of processing.
	Minutes []int64
	// Estimated reports that some minutes were extrapolated from their first events. The estimate assumes a constant rate,
	// so bursts may appear much larger or smaller than they were.
	Estimated bool
}

// Rates returns the last hour's throughput of each active consumer, ordered by name. It samples a few thousand events
// and extrapolates the rest (see [Rate].Estimated), so its cost does not depend on the throughput.
func (ib *Inbox) Rates(ctx context.Context) (rates []Rate, err error) {
	found, err := operator.For(ib.db).Rates(ctx)
	if err != nil {
		return nil, fmt.Errorf("inbox: counting recent events: %w", err)
	}

	for _, consumer := range slices.Sorted(maps.Keys(found)) {
		rates = append(rates, Rate{consumer, found[consumer].Minutes[:], found[consumer].Estimated})
	}

	return rates, nil
}

func identityKeys(keys []Key) []identity.Key {
	converted := make([]identity.Key, len(keys))
	for i, key := range keys {
		converted[i] = identity.Key(key)
	}

	return converted
}

func entriesOf(found []operator.Entry) (entries []Entry) {
	for _, f := range found {
		entries = append(entries, entryOf(f))
	}

	return entries
}

func entryOf(f operator.Entry) Entry {
	e := Entry{
		Key: Key(f.Key), Event: Event(f.Event), State: State(f.State), Topic: f.Topic,
		ReceivedAt: f.ReceivedAt, ProcessedAt: f.ProcessedAt, DeadAt: f.DeadAt,
		Attempts: f.Attempts, Rejected: f.Rejected, LastError: f.LastError, Message: f.Message, Blocking: f.Blocking,
	}

	if e.State == StateWaiting || e.State == StateReceived {
		e.NextAttemptAt = f.DueAt
	}

	if e.Event.Time.IsZero() { // the ledger has it only in the key
		e.Event.Time = e.Key.Time()
	}

	return e
}

// detailedEntry also reads the outputs and steps, if wanted.
func (ib *Inbox) detailedEntry(ctx context.Context, f operator.Entry, filter Filter) (e Entry, err error) {
	e = entryOf(f)
	if filter.Keys == nil {
		return e, nil
	}

	e.Revision = f.Revision()
	e.History = historyOf(f.History)

	outputs, steps, err := operator.For(ib.db).Details(ctx, f.Key)
	if err == nil {
		e.Outputs, err = wire.DecodeMessages(outputs)
	}

	if err != nil {
		return e, fmt.Errorf("inbox: reading the outputs and steps of event %s: %w", e.Event, err)
	}

	for _, s := range slices.DeleteFunc(steps, store.Step.IsLink) {
		if s.Name != operator.OriginalStep {
			e.Steps = append(e.Steps, s.Name)
		} else if original, _ := wire.DecodeMessages(s.Result); len(original) == 1 && !filter.Brief {
			e.Original = original[0]
		}
	}

	return e, nil
}
