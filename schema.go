package inbox

import (
	"context"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Schema returns the SQL that [Inbox.Migrate] runs on an empty database, for use with another migration tool. The SQL
// can be run repeatedly, and Migrate has nothing to do after it. Of the options, only [WithTable] and
// [WithPartitioning] make a difference.
func Schema(dialect Dialect, opts ...Option) (string, error) {
	c, err := newConfig(dialect, opts)
	if err != nil {
		return "", fmt.Errorf("inbox: %w", err)
	}

	ddl, err := store.DDL(c.engine, c.tables, c.period)
	if err != nil {
		return "", fmt.Errorf("inbox: %w", err)
	}

	return ddl, nil
}

// Ready checks that events can be handled: the database answers, its tables have the version that this library needs,
// and the role may write to them, which fails on a standby or a read-only database. Otherwise it returns
// [ErrNotMigrated] or the database's error.
//
// It is meant for readiness probes, and costs two short transactions that leave no rows. It waits for a free connection
// of the pool; limit that with ctx.
func (ib *Inbox) Ready(ctx context.Context) error {
	err := ib.db.Schema.Ready(ctx)
	if err == nil {
		err = ib.db.Outages.CheckWritable(ctx)
	}

	if err != nil {
		return fmt.Errorf("inbox: %s is not ready: %w", ib.tables.Ledger, err)
	}

	return nil
}

// Migrations tells which migrations were applied to the tables.
type Migrations struct {
	// Applied is the number of the newest migration that was applied, 0 without tables. Known is the newest one of this
	// library, which also works with newer tables.
	Applied, Known int
	// Pending is the SQL that [Inbox.Migrate] would run now, without future partitions. It is "" if there is nothing to
	// do. That a table would be partitioned, for [WithPartitioning], is a comment in it.
	Pending string
	// Others are the names of other inboxes in the database, in the form of [WithTable]. It is only filled in if this
	// inbox has no tables, since it may have the wrong name.
	Others []string
}

// Migrations returns what [Inbox.Migrate] would do. It changes nothing.
func (ib *Inbox) Migrations(ctx context.Context) (m Migrations, err error) {
	m.Applied, m.Known, m.Pending, err = ib.db.Schema.Pending(ctx)
	if err != nil {
		return m, fmt.Errorf("inbox: looking at the migrations of %s: %w", ib.tables.Ledger, err)
	}

	if ib.period > 0 {
		flat, err := ib.upkeep.IsFlat(ctx)
		if err != nil {
			return m, fmt.Errorf("inbox: looking for partitions of %s: %w", ib.tables.Ledger, err)
		}

		if flat {
			m.Pending += fmt.Sprintf("-- %s becomes a partitioned table, which cannot be undone. Its rows stay in the default partition.\n", ib.tables.Ledger)
		}
	}

	if m.Applied == 0 {
		if m.Others, err = ib.db.Schema.InboxNames(ctx); err != nil {
			return m, fmt.Errorf("inbox: looking for inboxes beside %s: %w", ib.tables.Ledger, err)
		}
	}

	return m, nil
}

// Migrate creates the inbox's tables, or updates them to the version that this library needs. It also creates the
// schema given with [WithTable]. It runs in one transaction, except on MySQL, where an interrupted one is continued by the
// next. Many processes may call it at once. If there is nothing to do it changes nothing, and needs no privilege to create
// tables.
func (ib *Inbox) Migrate(ctx context.Context) error {
	first, err := ib.db.Schema.Migrate(ctx)
	if err != nil {
		return fmt.Errorf("inbox: migrating %s: %w", ib.tables.Ledger, err)
	}

	if first {
		ib.tellOfOthers(ctx)
	}

	if ib.period > 0 {
		if err := ib.upkeep.MakePartitions(ctx); err != nil {
			return fmt.Errorf("inbox: migrating %s: %w", ib.tables.Ledger, err)
		}
	}

	return nil
}

// tellOfOthers logs that there are other inboxes in the database, in case this one was meant to be one of them.
func (ib *Inbox) tellOfOthers(ctx context.Context) {
	if all, err := ib.db.Schema.InboxNames(ctx); err == nil && len(all) > 1 {
		ib.logger.Info("Inbox has made new tables, which know none of the events that other inboxes in the database have on record", watermill.LogFields{
			"table": ib.tables.Ledger.String(), "inboxes": strings.Join(all, ", "),
		})
	}
}
