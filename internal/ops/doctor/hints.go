package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	// sampleSize limits the rows that a hint reads from each index.
	sampleSize = 1_000
	// maxNamedSources limits the length of a hint.
	maxNamedSources = 5
	// hintTimeout limits how long the hints delay a check.
	hintTimeout = 2 * time.Second
)

// sampledKeys is the start of the last 1,024th of the random keys. These keys are hashes, so sampleSize rows in that
// range mean about a million in the table. Unlike the catalog's statistics, this estimate is never outdated.
var sampledKeys = identity.Key{0xff, 0xe0}

type hintsKey struct{}

// WithHints returns a context with which Check also passes hints to report: advice that not every service needs. A hint
// is not a finding, because programs treat every finding as a problem.
func WithHints(ctx context.Context, report func(name, text string)) context.Context {
	return context.WithValue(ctx, hintsKey{}, report)
}

func isHint(f Finding) bool { return f.Name == missingRetention }

// reportHints reports the hints among the results of the checks, and further hints, if ctx comes from WithHints.
func (d Doctor) reportHints(ctx context.Context, results []Finding) {
	report, ok := ctx.Value(hintsKey{}).(func(name, text string))
	if !ok {
		return
	}

	for _, f := range results {
		if isHint(f) {
			report(f.Name, f.Problem+"; "+f.Fix)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, hintTimeout)
	defer cancel()

	d.hintAtOutboxOrder(ctx, report)
	d.hintAtRandomIDs(ctx, report)
}

// hintAtOutboxOrder names the tables in which a handler's message can overtake earlier messages. The database does not
// show whether a handler publishes to them, or whether their order matters.
func (d Doctor) hintAtOutboxOrder(ctx context.Context, report func(name, text string)) {
	diagnostics, ok := d.Diagnostics.(store.OutboxDiagnostics)
	if !ok {
		return
	}

	tables, err := store.Query(ctx, d.DB, func(tx *store.Tx) ([]string, error) {
		return diagnostics.UnorderedOutboxes(ctx, tx)
	})
	if err != nil || len(tables) == 0 { // a hint must not make the check fail
		return
	}

	for i, table := range tables {
		tables[i] = identity.Printable(table)
	}

	report("outbox-order", fmt.Sprintf("a handler's messages can overtake earlier messages in these tables of "+
		"watermill-sql: %s; add the trigger from "+advice.ManualURL+"watermill-sql.md#the-order-of-an-outbox",
		strings.Join(tables, ", ")))
}

func (d Doctor) hintAtRandomIDs(ctx context.Context, report func(name, text string)) {
	sources, err := store.Gather(ctx, d.DB, func(tx *store.Tx) ([]string, error) { return d.randomSources(ctx, tx) })
	if err != nil || len(sources) == 0 { // a hint must not make the check fail
		return
	}

	slices.Sort(sources)
	sources = slices.Compact(sources)
	sources = sources[:min(len(sources), maxNamedSources)]

	report("random-ids", fmt.Sprintf("the table is large, and most new events have ids without a time "+
		"(sources include %s), which costs extra disk reads and writes; see "+
		advice.ManualURL+"identity.md#time-ordered-ids",
		strings.Join(sources, ", ")))
}

// randomSources returns the sources that fill a large table with random keys. Only the latest events count, because
// the old records remain for a whole retention after a producer has switched to time-ordered ids.
func (d Doctor) randomSources(ctx context.Context, tx *store.Tx) ([]string, error) {
	sampled, err := d.Diagnostics.CountKeysFrom(ctx, tx, sampledKeys, sampleSize)
	if err != nil || sampled < sampleSize {
		return nil, err
	}

	sources, err := d.Diagnostics.LatestUntimedSources(ctx, tx, sampleSize)
	if err != nil || len(sources) <= sampleSize/2 {
		return nil, err
	}

	return sources, nil
}
