package cli

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/watermill-inbox/inbox"
)

// decideMatching applies a decision to the events that match a filter. If limit is positive, it changes only that many
// of the oldest matches.
//
// It lists the events twice. The first pass counts them; unless yes is true, the command ends there and asks for --yes.
// The second pass changes them in batches, and stops at the counted number.
func (a *app) decideMatching(ctx context.Context, ib *inbox.Inbox, d decision, f *filter, limit int64, yes bool) error {
	now := time.Now()
	total, newest, err := countEvents(f.list(ctx, ib, now), limit)
	a.warnOfOtherCase(f)

	switch {
	case err != nil:
		return err
	case total == 0:
		return d.noMatch()
	case !yes:
		return d.askForYes(total, limit)
	}

	var done int64

	bar := a.progress(d.done, total)
	err = inBatches(f.list(ctx, ib, now), total, newest, func(batch []inbox.Entry) error {
		if limit > 0 { // the operator will want to follow these events
			bar.end()
			a.listOnStderr(batch)
		}

		n, err := a.apply(ctx, ib, d, batch)
		done += n
		bar.at(done)

		return err
	})

	bar.end()

	switch {
	case err != nil:
		fmt.Fprintf(a.err, "%d %s\n", done, d.done)

		return err
	case done == 0: // the events have changed their state since they were counted
		return d.noMatch()
	case done < total:
		fmt.Fprintln(a.err, "warning:", d.describeSkipped(total-done))
	}

	return a.printDone(d, done)
}

// askForYes returns the answer that tells the operator how many events --yes would change.
func (d decision) askForYes(total, limit int64) error {
	switch total {
	case limit:
		return answerNo("add --yes to %s the oldest %s", d.verb, plural(total, "matching "+d.noun))
	case 1:
		return answerNo("1 %s matches: add --yes to %s it", d.noun, d.verb)
	default:
		return answerNo("%s match: add --yes to %s them", plural(total, d.noun), d.verb)
	}
}

// countEvents returns the number of events, and the latest DeadAt among them. If limit is positive, it stops at that
// number.
func countEvents(events iter.Seq2[inbox.Entry, error], limit int64) (n int64, newest time.Time, err error) {
	for e, err := range events {
		if err != nil {
			return 0, newest, err
		}

		if e.DeadAt.After(newest) {
			newest = e.DeadAt
		}

		n++
		if n == limit {
			break
		}
	}

	return n, newest, nil
}

// inBatches calls apply for batches of events, up to total events in all. total and newest are the results of
// countEvents. An event that became a dead letter after newest is skipped: it was not counted, or was requeued and has
// failed again.
func inBatches(
	events iter.Seq2[inbox.Entry, error], total int64, newest time.Time, apply func(batch []inbox.Entry) error,
) error {
	const batchSize = 200

	var batch []inbox.Entry

	for e, err := range events {
		if err != nil {
			return err
		}

		if e.DeadAt.After(newest) {
			continue
		}

		batch = append(batch, e)

		total--
		if total == 0 {
			break
		}

		if len(batch) == batchSize {
			if err := apply(batch); err != nil {
				return err
			}

			batch = batch[:0]
		}
	}

	return apply(batch)
}
