package operator

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Part is a part of an inbox that is copied to another database, perhaps of another engine.
type Part uint8

// The parts.
const (
	ProcessedEvents Part = iota
	UnfinishedEvents
	Outputs
	Steps          // the rows of the steps table, such as the results of inbox.Once
	StoredMessages // in an order in which they may be stored again
)

// columns has one letter for each column of a part, which says how the column is read and written: b for bytes and
// keys, n for numbers, booleans and times in microseconds, and t for text.
var columns = map[Part]string{
	// key, received, processed, consumer, source, event id, event type
	ProcessedEvents:  "bnntttt",
	UnfinishedEvents: "bnntttt",
	// key, messages, stamp, waits since, last error
	Outputs: "bbnnt",
	// key, step, result, made
	Steps: "btbn",
	// key, queue, ordering key, due, attempts, dead, last error, not before, rejected, message
	StoredMessages: "bbnnnntnnb",
}

// CopyStatements is how an engine reads and writes a part.
type CopyStatements struct {
	Read  string   // a query for all rows
	Write string   // an INSERT up to VALUES
	Row   string   // the values of one row, with a ? for each column
	Ends  []string // for each table of the part, the end of an INSERT that skips existing rows
}

// Limits of one INSERT: SQLite accepts up to 32,766 arguments, and old MySQL servers accept statements of up to 1 MB.
const (
	maxCopied      = 1000
	maxCopiedBytes = 1 << 19
)

// chunk has the rows of one INSERT.
type chunk struct {
	values []any
	n      int
	bytes  int
}

func (r *chunk) add(found *sql.Rows, kinds string) error {
	row := make([]any, len(kinds))

	for i, kind := range kinds {
		switch kind {
		case 'b':
			row[i] = new([]byte)
		case 'n':
			row[i] = new(sql.NullInt64)
		default:
			row[i] = new(sql.NullString)
		}
	}

	if err := found.Scan(row...); err != nil {
		return err
	}

	for _, value := range row {
		switch v := value.(type) {
		case *[]byte:
			r.bytes += len(*v)
			// Some drivers read an empty value as nil, which would be written as NULL.
			r.values = append(r.values, append([]byte{}, *v...))
		case *sql.NullInt64:
			r.values = append(r.values, *v)
		case *sql.NullString:
			r.values = append(r.values, *v)
		}
	}

	r.n++

	return nil
}

// eachChunk reads all rows of a part, and calls write for each chunk. It uses the same kind of transaction as a
// handler, because the settings of the inbox's own transactions would make PostgreSQL read the whole table through an
// index.
func (o *Operator) eachChunk(ctx context.Context, part Part, write func(r *chunk) error) error {
	tx, err := o.db.Begin(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.End(nil)

	if err := o.db.Engine.Unlimit(ctx, tx); err != nil {
		return err
	}

	r := &chunk{}

	err = tx.Each(ctx, func(found *sql.Rows) error {
		err := r.add(found, columns[part])
		if err == nil && (r.n == maxCopied || r.bytes >= maxCopiedBytes) {
			err = write(r)
			r = &chunk{}
		}

		return err
	}, o.CopyStatements(part).Read)
	if err == nil && r.n > 0 {
		err = write(r)
	}

	return err
}

// insert inserts the rows that do not exist yet, and returns their number.
func (o *Operator) insert(ctx context.Context, tx *store.Tx, part Part, r *chunk) (n int64, err error) {
	c := o.CopyStatements(part)

	for _, end := range c.Ends {
		statement := c.Write + strings.Repeat(c.Row+", ", r.n-1) + c.Row + end

		n, err = tx.Exec(ctx, tx.SQL.Rebind(statement), r.values...)
		if err != nil {
			return 0, err
		}
	}

	return n, nil
}

// CopyProcessed copies processed events to another database, with all outputs and results of steps, and skips rows that
// already exist there. It calls progress with the number of events copied so far. The outputs are read after the
// events, so that no event is copied without its outputs.
func (o *Operator) CopyProcessed(ctx context.Context, to *store.DB, progress func(events int64)) error {
	if err := o.checkCopy(ctx, to); err != nil {
		return err
	}

	events := int64(0)

	for _, part := range []Part{ProcessedEvents, Outputs, Steps} {
		err := o.eachChunk(ctx, part, func(r *chunk) error {
			var n int64

			err := to.Write(ctx, func(tx *store.Tx) (err error) {
				n, err = For(to).insert(ctx, tx, part, r)

				return err
			})

			if err == nil && part == ProcessedEvents {
				events += n
				progress(events)
			}

			return err
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// CopyUnfinished copies the events that CopyProcessed leaves out, with all stored messages and the names of paused
// consumers. It does so in one transaction, so that a copy which is interrupted can be made again.
func (o *Operator) CopyUnfinished(ctx context.Context, to *store.DB) (events int64, err error) {
	if err := o.checkCopy(ctx, to); err != nil {
		return 0, err
	}

	report, err := o.Report(ctx)
	if err != nil {
		return 0, err
	}

	for _, c := range report.Consumers {
		if c.Leased > 0 {
			return 0, fmt.Errorf("a worker holds leases of consumer %q: stop it first; "+
				"if it was killed, wait until its leases end", c.Consumer)
		}
	}

	err = to.Write(ctx, func(tx *store.Tx) error {
		events = 0 // the transaction may be retried

		if err := to.Engine.Unlimit(ctx, tx); err != nil {
			return err
		}

		for _, part := range []Part{UnfinishedEvents, StoredMessages} {
			err := o.eachChunk(ctx, part, func(r *chunk) error {
				n, err := For(to).insert(ctx, tx, part, r)
				if part == UnfinishedEvents {
					events += n
				}

				return err
			})
			if err != nil {
				return err
			}
		}

		for _, consumer := range report.Paused {
			var record string
			if p, ok := report.Pauses[consumer]; ok {
				record = p.encode()
			}

			if err := For(to).Pause(ctx, tx, consumer, record); err != nil {
				return err
			}
		}

		return nil
	})

	return events, err
}

var (
	errSameInbox  = errors.New("the source and the destination are the same inbox")
	errUnfinished = errors.New("the destination has unfinished events, which would be handled again: " +
		"copy to empty tables")
)

// checkCopy fails unless both inboxes are migrated and distinct, and the destination has no unfinished events.
func (o *Operator) checkCopy(ctx context.Context, to *store.DB) error {
	for _, side := range []*store.DB{o.db, to} {
		if err := schema.For(side).CheckMigrated(ctx); err != nil {
			return err
		}
	}

	unfinished, err := store.Query(ctx, to, func(tx *store.Tx) ([]store.Position, error) {
		if page, err := For(to).Page(ctx, tx, Unprocessed, store.Position{}, 1); err != nil || len(page) > 0 {
			return page, err
		}

		return For(to).Page(ctx, tx, DeadLetters, store.Position{}, 1)
	})
	if err != nil {
		return err
	}

	// Two connection strings may lead to one database. So write a step under a random key to the destination as a mark,
	// look for that step in the source, and delete it again.
	mark := identity.Key(uuid.New())

	err = to.Write(ctx, func(tx *store.Tx) error { return to.Ledger.KeepStep(ctx, tx, mark, "copy", []byte{}) })
	if err != nil {
		return err
	}

	_, marks, err := o.Details(ctx, mark)

	if _, err := For(to).ForgetEvent(context.WithoutCancel(ctx), mark); err != nil {
		return err
	}

	switch {
	case err != nil:
		return err
	case len(marks) > 0:
		return errSameInbox
	case len(unfinished) > 0:
		return errUnfinished
	}

	return nil
}

// Import records events as processed in one transaction, unless they are on record, and returns how many were new. If a
// handler has claimed one of the events, Import rolls back and tries again, so that its own locks do not hold up other
// handlers.
func (o *Operator) Import(ctx context.Context, events []store.Event) (int64, error) {
	for {
		var fresh store.Keys

		err := o.db.Write(ctx, func(tx *store.Tx) (err error) {
			fresh, err = tx.MarkProcessed(ctx, events)

			return err
		})
		if err == nil {
			return int64(len(fresh)), nil
		}

		if o.db.Engine.ClassifyError(err) != store.Locked {
			return 0, err
		}
	}
}
