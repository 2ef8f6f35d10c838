package heartbeat

import (
	"context"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Lead does the work that only the process with the upkeep's lease does: once a minute, it records the backlog in the
// consumers' histories and deletes expired documents. It returns when ctx ends. backlog returns the number of
// unfinished messages by the printable name of their consumer.
func (w *Writer) Lead(ctx context.Context, backlog func(ctx context.Context) (map[string]int64, error)) {
	for ctx.Err() == nil {
		err := w.recordBacklog(ctx, backlog)
		w.logFailure(ctx, "Inbox could not record the backlog", err)
		w.deleteExpired(ctx)

		// Wake up in the middle of the next minute, so that no minute is skipped if the database's clock differs
		// slightly.
		const halfway = 30 * time.Second

		timing.Sleep(ctx, time.Until(time.Now().Truncate(time.Minute).Add(time.Minute+halfway)))
	}
}

func (w *Writer) recordBacklog(ctx context.Context, backlog func(ctx context.Context) (map[string]int64, error)) error {
	ctx, cancel := context.WithTimeout(ctx, w.db.Timing.Statement)
	defer cancel()

	counts, err := backlog(ctx)
	if err != nil {
		return err
	}

	for { // a measurement is too costly to lose to another process's lock
		err = w.writeBacklog(ctx, counts)
		if w.db.Engine.ClassifyError(err) != store.Locked || ctx.Err() != nil {
			return err
		}

		timing.Sleep(ctx, w.db.Timing.Heartbeat)
	}
}

func (w *Writer) writeBacklog(ctx context.Context, counts map[string]int64) error {
	return w.db.Within(ctx, limits, func(tx *store.Tx) error {
		now, err := w.db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		minute := minuteOf(now)
		added := map[string]Series{sampledMinutes: {minute: {}}} // notes that this minute was measured

		for consumer, n := range counts {
			if n > 0 && len(added) <= maxConsumers {
				added[consumer] = Series{minute: {Backlog: n}}
			}
		}

		rows, err := addToHistories(ctx, w.db, tx, added, minute)
		if err != nil {
			return err
		}

		return writeRows(ctx, w.db, tx, rows)
	})
}

func (w *Writer) deleteExpired(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, w.db.Timing.ProbeTimeout)
	defer cancel()

	err := w.db.Within(ctx, limits, func(tx *store.Tx) error {
		if err := lockDocuments(ctx, w.db, tx); err != nil {
			return err
		}

		s, err := readSnapshot(ctx, w.db, tx)
		if err != nil {
			return err
		}

		const perStatement = 500

		for names := range slices.Chunk(s.expiredRows(), perStatement) {
			if err := w.db.Upkeep.DeleteNotes(ctx, tx, names); err != nil {
				w.warnIfForbidden(err)

				return err
			}
		}

		return nil
	})
	w.logFailure(ctx, "Inbox could not delete old heartbeats", err)
}

func (w *Writer) warnIfForbidden(err error) {
	if w.db.Engine.ClassifyError(err) == store.Forbidden {
		const oncePerInbox = "" // the warning's scope

		w.db.Settings.Advice.WarnIn(oncePerInbox, advice.UndeletableHeartbeats,
			err, watermill.LogFields{"table": w.db.Tables.Side("upkeep").String()})
	}
}
