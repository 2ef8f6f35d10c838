package operator

import (
	"context"
	"maps"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Minutes is how many minutes Rates looks back.
const Minutes = 60

// maxRated limits the events that are read per minute, so that reading an hour takes less than 100 ms under any load.
const maxRated = 250

// Rate has the fields of inbox.Rate, which documents them.
type Rate struct {
	Minutes   [Minutes]int64
	Estimated bool
}

// Rates returns the number of events of each consumer in each of the last minutes, the oldest first.
//
// It reads up to maxRated events per minute. If some minutes reach that limit, but at most half of them, it reads
// again, and divides the whole hour's limit among these minutes, so that a burst among quiet minutes is counted. A
// minute that still reaches its limit is extrapolated from the time of the last event read. That estimate is right to a
// few per cent if events arrive evenly, and may be far off otherwise.
func (o *Operator) Rates(ctx context.Context) (map[string]*Rate, error) {
	rates := make(map[string]*Rate)
	err := o.db.EachShard(ctx, func(shard *store.DB) error { return For(shard).addRates(ctx, rates) })

	return rates, err
}

// addRates adds the events of one shard to rates. Each of the last minutes is one [Span].
func (o *Operator) addRates(ctx context.Context, rates map[string]*Rate) error {
	var (
		limit  int
		spans  = make([]Span, Minutes)
		counts []Count
	)

	err := o.db.Read(ctx, func(tx *store.Tx) error {
		now, err := o.db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		const minute = store.Time(time.Minute / time.Microsecond)

		for i := range spans {
			to := now - store.Time(Minutes-1-i)*minute
			spans[i] = Span{to - minute, to}
		}

		limit = maxRated
		counts, err = o.Counts(ctx, tx, spans, limit)
		if err != nil {
			return err
		}

		busy := len(truncatedParts(counts, limit))
		if busy > 0 && busy <= Minutes/2 {
			limit = Minutes * maxRated / busy
			counts, err = o.Counts(ctx, tx, spans, limit)
		}

		return err
	})
	if err != nil {
		return err
	}

	truncated := truncatedParts(counts, limit)

	for _, c := range counts {
		r := rates[c.Consumer]
		if r == nil {
			r = new(Rate)
			rates[c.Consumer] = r
		}

		r.Estimated = r.Estimated || len(truncated) > 0 // the unread events may belong to any consumer

		// The events that were read cover only the start of the span, so extrapolate to the whole span.
		if last, ok := truncated[spanPart{c.Span, c.Timed}]; ok {
			span := spans[c.Span]
			wholeTime := int64(span.To - span.From)
			coveredTime := max(int64(last-span.From), 1)
			c.Events = c.Events * wholeTime / coveredTime
		}

		r.Minutes[c.Span] += c.Events
	}

	return nil
}

// spanPart identifies one of the two parts of a span: the events whose keys contain a time, or the other events. Each
// part has its own limit.
type spanPart struct {
	span  int
	timed bool
}

// truncatedParts returns the parts that have reached the limit, each with the time of the last event read.
func truncatedParts(counts []Count, limit int) map[spanPart]store.Time {
	read := make(map[spanPart]int)
	last := make(map[spanPart]store.Time)

	for _, c := range counts {
		p := spanPart{c.Span, c.Timed}
		read[p] += int(c.Events)
		last[p] = max(last[p], c.Last)
	}

	maps.DeleteFunc(last, func(p spanPart, _ store.Time) bool { return read[p] < limit })

	return last
}

// Span is a span of time; To is not part of it.
type Span struct{ From, To store.Time }

// Count is the number of a consumer's events that were read in a span.
type Count struct {
	Span     int  // the index of the span
	Timed    bool // the events' keys contain a time
	Consumer string
	Events   int64
	Last     store.Time // the time of the last of these events
}
